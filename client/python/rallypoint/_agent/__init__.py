"""The code that runs in torchrun's agent. Only rallypoint.torchrun imports it."""
