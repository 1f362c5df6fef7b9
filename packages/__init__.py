"""Builds the .deb, the .rpm and the tarball. CONTRIBUTING.md describes what they hold."""
