"""What `test_documents.py` shares with other tests."""

import jsonschema
import pytest

from ovenbird.model.errors import Problem, UserError
from ovenbird.model.manifests.documents import parse_documents
from ovenbird.model.manifests.schema import json_schema


def problems_of(text: str) -> tuple[Problem, ...]:
    with pytest.raises(UserError) as caught:
        parse_documents(text, "f.yaml")
    assert caught.value.code == "bad_input"
    assert all(problem.file == "f.yaml" for problem in caught.value.problems)
    return caught.value.problems


SCHEMA = json_schema()
VALIDATOR = jsonschema.Draft202012Validator(SCHEMA)
