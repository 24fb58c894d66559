"""Builds a site from the repository's Markdown pages."""
