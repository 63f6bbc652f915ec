"""`ovenbird validate`."""

from dataclasses import asdict

import click

from ovenbird.cli.objects.manifests import FilesCommand, documents, files_option
from ovenbird.cli.shell.changes import warn
from ovenbird.cli.shell.output import emit, output_option
lazy from ovenbird.model.manifests.documents import parse_files
lazy from ovenbird.plan.admission import offline


@click.command(cls=FilesCommand, epilog="Example: ovenbird validate -R -f networks/")
@files_option(required=True)
@output_option
def validate(files: tuple[str, ...], recursive: bool, output: str) -> None:
    """Check manifest files without a cluster.

    Runs the checks of `ovenbird plan` that depend neither on the hosts nor on other objects. A reference to an object
    that is not in the files is a warning, because the cluster may have it.
    """
    found = parse_files([(each["file"], each["text"]) for each in documents(files, recursive=recursive)])
    answer = {"objects": len(found), "warnings": list(map(asdict, offline.validate(found)))}
    warn(answer)
    emit(answer, output, lambda: f"{len(found)} {'object is' if len(found) == 1 else 'objects are'} valid")
