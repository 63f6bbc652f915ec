"""The one rule for new fields: a field is refused while a member is older than the version that introduced it. Pure."""

from collections.abc import Iterable, Iterator

from pydantic import BaseModel

from ovenbird.model.errors import Refused
from ovenbird.model.objects.spec import introduced_in
from ovenbird.model.problems import first_few
from ovenbird.model.versions import is_older
from ovenbird.plan.objects.change import Change


def require_versions(changes: Iterable[Change], members: Iterable[tuple[str, str]], own: str) -> None:
    """Raise Refused if a change sets a field that a member could not read. `members` has names and versions.

    A development build has fields of the next release, so a member that is as new as this host can read all.
    """
    older = [(name, version) for name, version in members if is_older(version, own)]
    for change in changes if older else ():
        had = dict(_used(change.old.spec)) if change.old else {}
        for field, since in _used(change.new.spec) if change.new else ():
            if field not in had and (names := [name for name, version in older if is_older(version, since)]):
                raise Refused(
                    f"{change.key}: {field} needs Ovenbird {since} on {first_few(names)}; nothing was changed",
                    code="older_hosts",
                    subject=str(change.key),
                    hint="upgrade all hosts first: see `ovenbird docs upgrade`",
                )


def _used(value: object, prefix: str = "") -> Iterator[tuple[str, str]]:
    """Yield the path and the version of each field that names one, and that does not have its default."""
    if isinstance(value, tuple):
        yield from (found for each in value for found in _used(each, prefix))
    elif isinstance(value, BaseModel):
        for name, field in type(value).model_fields.items():
            if (since := introduced_in(field)) and getattr(value, name) != field.default:
                yield prefix + (field.alias or name), since
            yield from _used(getattr(value, name), f"{prefix}{field.alias or name}.")
