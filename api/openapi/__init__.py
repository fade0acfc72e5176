"""Describe the HTTP API: what each route accepts and answers, as an OpenAPI document and as a web page.

This code does no I/O. The routes that serve the document and the page are in api/routes/docs.py.
"""
