"""Records a set on the objects of a request, keeps sets apart, and finds the objects to prune. Pure."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from ovenbird.model.errors import Problem, Refused, UserError
from ovenbird.model.manifests.documents import Document, bad_input
from ovenbird.model.objects.kinds import Key
from ovenbird.model.objects.metadata import NetworkObject, set_of
from ovenbird.model.problems import collapse_similar, first_few
from ovenbird.plan.objects.inventory import Inventory

OTHER_SET = "other_set"


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """The set on whose behalf a request is made."""

    set: str = ""
    prunes: bool = False
    takes_over: bool = False
    """Whether the request may change objects of other sets."""


NO_CLAIM = Claim()


def claimed(base: Inventory, documents: Sequence[Document], claim: Claim) -> Sequence[Document]:
    """Return the documents with the request's set. Raises an error if they or their objects belong to another."""
    if claim.set:
        _require_same_set(documents, claim.set)
        documents = [_in_set(each, claim.set) for each in documents]
    others = [
        (each.key, each.problem(f"belongs to the set {owner}"))
        for each in (() if claim.takes_over else documents)
        if (owner := _owner(base, each.key)) and owner != set_of(each.spec)
    ]
    if others:
        raise _of_other_sets(others, "choose other names, or pass the right --set; --take-over moves them to your set")
    return documents


def _require_same_set(documents: Iterable[Document], name: str) -> None:
    problems = [
        each.problem(f"names the set {own}, but is applied to the set {name}", "set", hint="remove the field")
        for each in documents
        if (own := set_of(each.spec)) not in ("", name)
    ]
    if problems:
        raise bad_input("", problems)


def _in_set(document: Document, name: str) -> Document:
    if not isinstance(document.spec, NetworkObject) or document.spec.set:
        return document
    return replace(document, spec=document.spec.model_copy(update={"set": name}))


def pruned(base: Inventory, documents: Sequence[Document], claim: Claim) -> list[Key]:
    """Return the objects that a request deletes because its documents lack them."""
    if not claim.prunes:
        return []
    kept = {each.key for each in documents if isinstance(each.spec, NetworkObject)}
    if not kept:
        hint = f"check the path; to empty the set, run `ovenbird delete --set {claim.set}` with its objects"
        message = "the files have no network objects, so nothing is pruned"
        raise UserError(message, code="empty_set", subject=claim.set, hint=hint)
    return [each.key for each in base if set_of(each.spec) == claim.set and each.key not in kept]


def require_deletable(base: Inventory, keys: Iterable[Key], claim: Claim) -> None:
    """Raise Refused if one of the objects belongs to another set."""
    others = [
        (key, Problem(message=f"belongs to the set {owner}", kind=key.kind, name=key.name))
        for key in (() if claim.takes_over else keys)
        if (owner := _owner(base, key)) not in ("", claim.set)
    ]
    if others:
        raise _of_other_sets(others, "name their set with --set, or pass --take-over")


def _owner(base: Inventory, key: Key) -> str:
    declared = base.get(key)
    return set_of(declared.spec) if declared else ""


def _of_other_sets(found: Sequence[tuple[Key, Problem]], hint: str) -> Refused:
    message = f"another set owns {first_few([key for key, _ in found])}; nothing was changed"
    return Refused(message, code=OTHER_SET, hint=hint, problems=collapse_similar([each for _, each in found]))
