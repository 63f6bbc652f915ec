"""What `test_resources.py` shares with other tests."""

from xml.etree.ElementTree import fromstring

EMPTY = "<cib><configuration><crm_config/><nodes/><resources/><constraints/></configuration></cib>"


def ids(cib: str) -> set[str]:
    root = fromstring(cib)
    return {each.get("id", "") for name in ("resources", "constraints") for each in root.findall(f".//{name}/*")}


def value(cib: str, name: str) -> str | None:
    found = fromstring(cib).find(f".//nvpair[@name='{name}']")
    return found.get("value") if found is not None else None
