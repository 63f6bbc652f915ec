"""`ovenbird schema`."""

import json

import click

lazy from ovenbird.model.manifests.schema import json_schema


@click.command(epilog="Example: ovenbird schema > ovenbird.schema.json")
def schema() -> None:
    """Print the JSON Schema of manifests.

    Editors can use it for validation and completion. With the YAML language server, put `# yaml-language-server:
    $schema=ovenbird.schema.json` at the top of a manifest. No cluster is needed.
    """
    click.echo(json.dumps(json_schema(), indent=2))
