"""Test support code: clients, fakes, reference models, machine fixtures and simulations."""
