"""The modules of deploy/package: one for each kind of file, and those that they share."""
