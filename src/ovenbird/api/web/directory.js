// The pages other than the overview. Each has an address: #/search, #/events or #/KIND/NAME, with the state of its lists.

const PAGE_SIZE = 50;
/** Each measurement is a request to the port's host through the database. */
const TRAFFIC_MS = 14000;
const view = document.getElementById("view"), query = document.getElementById("query");
let viewCount = 0, trafficDueMs = 0, builtFor = null;

function route() {
  const [path, parameters] = location.hash.slice(2).split("?"), [kind, name = ""] = path.split("/");
  const given = new URLSearchParams(parameters);
  return {path, kind, given, about: name && `${kind}/${new URLSearchParams(`name=${name}`).get("name")}`};
}

/** Return the address of this page with other parameters. */
function addressWith(changes) {
  const {path, given} = route();
  for (const [name, value] of Object.entries(changes)) value ? given.set(name, value) : given.delete(name);
  return `#/${path}?${given}`;
}

function pager({count, shown: items}, parameter) {
  const offset = Number(route().given.get(parameter)) || 0;
  const step = (text, to) => el("a", {id: `${parameter} ${text}`, href: addressWith({[parameter]: to})}, text);
  return el("p", {class: "pager"}, el("span", {}, items.length ? `${offset + 1} to ${offset + items.length} of ${count}` : count ? `${count} on earlier pages` : "Nothing found."),
    offset ? step("Previous", Math.max(0, offset - PAGE_SIZE)) : "", offset + PAGE_SIZE < count ? step("Next", offset + PAGE_SIZE) : "");
}

function foundList(found) {
  const chosen = route().given.get("kind") ?? "", total = Object.values(found.kinds).reduce((sum, count) => sum + count, 0);
  const filter = ([kind, count]) => el("a", {href: addressWith({kind, offset: 0}), "aria-current": kind === chosen}, `${kind || "All"} (${count})`);
  const row = (each) => el("tr", {}, el("th", {scope: "row"}, linkTo(each.kind, each.name)), el("td", {class: "quiet"}, each.kind),
    el("td", {}, each.where, each.note && el("div", {class: "quiet"}, each.note)), el("td", {}, state(each.state)));
  return [el("p", {class: "pager"}, [["", total], ...Object.entries(found.kinds)].map(filter)),
    el("table", {class: "cards"}, el("tbody", {}, found.shown.map(row))), pager(found, "offset")];
}

const pagedEvents = (found) => [el("ol", {class: "events whole"}, found.shown.map(eventItem)), pager(found, "older")];

function thing(found) {
  return [title(`${found.kind} ${found.name}`, `ovenbird describe ${found.kind.toLowerCase()} ${found.name}`),
    el("p", {}, state(found.state), found.note && ` ${found.note}`), el("p", {}, found.where),
    el("p", {class: "quiet"}, found.addresses.join(", ")), found.spec && el("pre", {}, found.spec),
    found.changes.length ? [el("h2", {}, "Gateway history"), el("ol", {class: "events", id: "history", tabindex: 0}, found.changes.map(change))] : ""];
}

function traffic({ports: [port], not_counted: missing}) {
  if (!port) return [el("h2", {}, "Traffic"), el("p", {}, Object.entries(missing).map(([host, why]) => `${host}: ${why}`).join("; ") || "Its host has no counters for it.")];
  const row = (side) => el("tr", {}, el("th", {scope: "row"}, side),
    ["bit_s", "bytes", "packets", "drops"].map((unit) => el("td", {}, port[`${side}_${unit}`].toLocaleString("en"))));
  return [title("Traffic", `ovenbird port drops ${port.port}`), el("table", {},
    el("thead", {}, el("tr", {}, ["", "bit/s", "bytes", "packets", "interface drops"].map((text) => el("th", {scope: "col"}, text)))),
    el("tbody", {}, ["sent", "received"].map(row)))];
}

/** Create the sections of a page once, so that a refresh does not disturb typing. */
function buildView({path, kind, about, given}) {
  if (builtFor === path) return;
  [builtFor, trafficDueMs] = [path, 0];
  const filter = (name, parameter) => el("input", {type: "search", maxlength: 200, id: `filter ${parameter}`, placeholder: "Filter", "aria-label": `Filter ${name}`,
    value: given.get(parameter) ?? "", input: (event) => { history.replaceState(null, "", addressWith({[parameter]: event.target.value, offset: 0, older: 0})); refreshView(); }});
  const list = (name, id, parameter) => el("section", {"aria-label": name}, el("h2", {}, name, parameter && filter(name, parameter)), el("div", {id}));
  const parts = about ? [el("section", {id: "thing"}), el("section", {id: "traffic"}), el("section", {id: "near"}), list("Related", "found", "q"), list("Events", "log", "text")]
    : kind === "events" ? [list("Events", "log", "text")] : [list("Hosts and objects", "found")];
  view.replaceChildren(el("p", {id: "trouble", role: "alert"}), ...parts);
  for (const id of ["trouble", "thing", "traffic", "near", "found", "log"]) delete shown[id];
}

async function refreshView() {
  const here = route(), {about, given} = here, request = ++viewCount;
  view.hidden = !here.kind;
  document.querySelector("main").hidden = !view.hidden;
  if (view.hidden) return;
  buildView(here);
  const load = async (id, path, parameters, build) => {
    if (!document.getElementById(id)) return null;
    const found = await ask(`${path}?${new URLSearchParams(Object.entries(parameters).filter(([, value]) => value))}`);
    if (request === viewCount) show(id, [found, location.hash], () => build(found));
    return request === viewCount ? found : null;
  };
  const details = async () => {
    const found = await load("thing", "v1/page/thing", {about}, thing);
    if (found) show("near", found.picture, (part) => (part ? picture(part) : []));
    if (found && !found.is_running) show("traffic", null, () => []);
    else if (found && performance.now() > trafficDueMs) {
      trafficDueMs = performance.now() + TRAFFIC_MS;
      const counted = await ask(`v1/traffic?${new URLSearchParams({port: found.name, duration_s: 1})}`);
      if (route().about === about) show("traffic", counted, traffic);
    }
  };
  const results = await Promise.allSettled([details(),
    load("found", "v1/page/search", {about, q: given.get("q"), kind: given.get("kind"), offset: given.get("offset")}, foundList),
    load("log", "v1/page/events", {about, q: given.get("text"), offset: given.get("older")}, pagedEvents)]);
  if (request === viewCount) show("trouble", results.find((each) => each.reason)?.reason.message ?? "", (text) => [text]);
}

query.addEventListener("input", () => {
  const address = `#/search?${new URLSearchParams({q: query.value})}`;
  route().kind === "search" ? history.replaceState(null, "", address) : history.pushState(null, "", address);
  refreshView();
});
function followAddress() {
  query.value = route().kind === "search" ? route().given.get("q") ?? "" : "";
  refreshView();
}
addEventListener("hashchange", followAddress);
