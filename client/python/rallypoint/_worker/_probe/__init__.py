"""The part of diagnosis that runs inside workers. The agent puts this folder on their PYTHONPATH."""
