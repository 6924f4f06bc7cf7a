"""The cluster coordinator: the elected node that assigns partition leaders and publishes rings."""
