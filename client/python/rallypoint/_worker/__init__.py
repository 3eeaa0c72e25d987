"""The code that runs inside workers. Of the rest of the package, it imports only the errors.

The names with an underscore are loaded before the script and outside of the package, so they import nothing of it.
"""
