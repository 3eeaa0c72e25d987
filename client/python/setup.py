"""Builds the package. The C++ library and the server come from the repository's CMake build (preset release or conda), whose sources an
sdist carries along. RALLYPOINT_BUILD=folder takes them from a build that exists. docs/training/install.md describes each way."""
import pathlib
import sys

from setuptools import Distribution, __version__, setup
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

if int(__version__.split(".")[0]) < 61:  # It would ignore pyproject.toml, and install an empty package named UNKNOWN.
    sys.exit(f"error: rallypoint cannot be built with setuptools {__version__}; "
             "run 'python3 -m pip install --upgrade pip setuptools', which needs no root, and try again.")

try:
    from setuptools.command.bdist_wheel import bdist_wheel
except ImportError:  # setuptools before 70.1
    from wheel.bdist_wheel import bdist_wheel

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))  # pip does not put this folder on the path
from build_support import native, platform_tag


class BinaryDistribution(Distribution):
    def has_ext_modules(self):
        return True


class Build(build_py):
    binaries = None  # the folder _lib, once this command has filled it

    def run(self):
        if getattr(self, "editable_mode", False):
            native.install_binaries(native.PACKAGE / "rallypoint" / "_lib")
            self.__dict__.pop("data_files", None)  # setuptools has listed them before they existed
            return
        super().run()
        self.binaries = pathlib.Path(self.build_lib) / "rallypoint" / "_lib"
        native.install_binaries(self.binaries)


class Wheel(bdist_wheel):
    """One wheel for all Pythons: nothing in it is linked to any."""

    def get_tag(self):
        binaries = self.get_finalized_command("build_py").binaries
        if binaries is None:  # an editable wheel, which never leaves this machine
            return "py3", "none", super().get_tag()[2]
        return "py3", "none", platform_tag.derive_tag(path for path in binaries.iterdir() if path.is_file())


class Sdist(sdist):
    def make_release_tree(self, base_dir, files):
        super().make_release_tree(base_dir, files)
        native.copy_sources(pathlib.Path(base_dir))


setup(license="Apache-2.0", distclass=BinaryDistribution, cmdclass={"build_py": Build, "bdist_wheel": Wheel, "sdist": Sdist})
