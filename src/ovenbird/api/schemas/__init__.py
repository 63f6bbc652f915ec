"""The API's requests and responses, one module per noun. OpenAPI publishes their names and docstrings."""
