"""The server: the composition root, the HTTP layer and the process lifecycle. DESIGN.md gives the startup order.

Nothing is re-exported, so that importing one module does not load the whole server. The modules are the public interface.
"""
