// Renders the overview. directory.js has the other pages, and refresh.js keeps all of them current.
// Every state comes from the API; none is derived here.
// Text from users and hosts is inserted only as text nodes; this module never writes markup.

const REFRESH_MS = 5000, HIDDEN_MS = 60000, STALE_S = 12, MAX_EVENTS = 40;
const SIGNS = {well: "✔", care: "▲", bad: "✖", drained: "‖", unknown: "?"};
const WORDS = {well: "ok", care: "warning", bad: "down", drained: "drained", unknown: "unknown"};
const VERDICTS = {healthy: "✔ HEALTHY", degraded: "▲ DEGRADED", down: "✖ DOWN"};
const KINDS = {outside: "ExternalNetwork", gateway: "Host", router: "Router", network: "Network", workloads: "Network"};
const SVG = "http://www.w3.org/2000/svg";

let data = JSON.parse(document.getElementById("data").textContent);
let seenMs = performance.now(), requestCount = 0, lastError = "", router = "", timer = 0;
const events = new Map(), fresh = new Set(), shown = {};

function fill(made, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") made.addEventListener(name, value);
    else if (value !== undefined && value !== false) made.setAttribute(name, value);
  }
  made.append(...children.flat().filter((each) => each !== undefined && each !== null && each !== ""));
  return made;
}
const el = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);
const svg = (tag, attributes = {}, ...children) => fill(document.createElementNS(SVG, tag), attributes, children);
const code = (text) => el("code", {}, text);
const title = (text, command) => el("h2", {}, text, code(command));
const state = (name, word = WORDS[name]) => el("span", {class: `state ${name}`}, `${SIGNS[name]} ${word}`);
/** Render text in which commands are enclosed in backticks. */
const prose = (text) => text.split("`").map((part, at) => (at % 2 ? code(part) : part));
/** Summarize the rows that a table omits. Tables list the worst rows first. */
const rest = ({count, shown}, kind) => (count > shown.length
  ? el("p", {class: "quiet"}, `and ${count - shown.length} more, none in a worse state. `, kind && el("a", {href: `#/search?kind=${kind}`}, "List all")) : "");
const linkTo = (kind, name) => (kind ? el("a", {id: `link ${kind} ${name}`, href: `#/${kind}/${encodeURIComponent(name)}`}, name) : name);
const causeOf = ({cause, from, to}) => (data.causes[cause] ?? cause).replace("{before}", () => from || "its gateway").replace("{after}", () => to || "its gateway");
const change = (each) => el("li", {}, el("time", {}, clock(each.at_ms)), el("span", {},
  `${each.from || "none"} → ${each.to || "none"}: ${causeOf(each)}`, each.outage_ms === null ? "" : `, outage about ${each.outage_ms} ms`));
const eventItem = (each) => el("li", {class: fresh.has(each.id) && "new"},
  el("time", {datetime: new Date(each.at_ms).toISOString()}, clock(each.at_ms)),
  el("span", {}, each.by && `${each.by}@${each.address || each.host}: `, each.text));

function clock(ms) {
  const at = new Date(ms), day = at.toDateString() === new Date().toDateString() ? "" : `${at.getDate()}.${at.getMonth() + 1}. `;
  return day + at.toLocaleTimeString("sv-SE");
}

/** Rebuild a section if its data has changed, keeping the keyboard focus and the scroll position. */
function show(id, part, build) {
  const text = JSON.stringify(part);
  if (shown[id] === text) return;
  shown[id] = text;
  const place = document.getElementById(id), focused = place.contains(document.activeElement) && document.activeElement.id;
  const tops = [...place.querySelectorAll(".events, .many")].map((each) => [each.id, each.scrollTop]);
  place.replaceChildren(...build(part).flat());
  if (focused) place.querySelector(`#${CSS.escape(focused)}`)?.focus();
  for (const [list, top] of tops) document.getElementById(list)?.scrollTo(0, top);
}

function verdict() {
  const age = Math.round((performance.now() - seenMs) / 1000), old = age > STALE_S + (document.hidden ? 2 * HIDDEN_MS / 1000 : 0);
  const [first, ...others] = data.matters;
  const more = others.length ? `, and ${others.length} more` : "";
  const warnings = data.warnings.length, calm = warnings ? `${warnings} warning${warnings > 1 ? "s" : ""}` : "no problems";
  const what = old
    ? `No recent data${lastError && `: ${lastError}`}. The last known status was ${data.verdict}. Run ovenbird status`
    : [data.impact, first ? first.title + more : calm].filter(Boolean).join(": ");
  const place = document.getElementById("verdict");
  const seen = `cluster ${data.cluster}, as seen from ${data.observer}; updated ${age} s ago`;
  place.className = old ? "old" : data.verdict;
  document.querySelector("main").className = `${old ? "old" : ""} ${first || data.warnings.length ? "" : "fine"}`;
  document.getElementById("view").className = old ? "old" : "";
  document.title = `${old ? "?" : VERDICTS[data.verdict]} ${data.cluster}`;
  show("verdict", [old, data.verdict, what, data.pause, data.operations], () => [
    el("strong", {}, old ? "? UNKNOWN" : VERDICTS[data.verdict]), el("span", {class: "what"}, what),
    el("span", {class: "seen", "aria-live": "off"}),
    !data.pause ? "" : el("span", {class: "pause"}, `‖ PAUSED by ${data.pause.by || "an unknown user"} until ${clock(1000 * data.pause.until_s)}: ${data.pause.reason}. `, code("ovenbird resume"), " ends it"),
    ...(data.operations ?? []).map((each) => el("span", {class: "pause operation"},
      `${each.stuck ? "STUCK" : "In progress"}: ${each.title} (${each.stuck || each.waiting || each.steps.at(-1) || "starting"}). `, code(`ovenbird operation wait ${each.id}`))),
  ]);
  place.querySelector(".seen").textContent = seen;
}

function matters([found, warnings]) {
  return [title(found.length ? "Problems" : "Warnings", "ovenbird status"), ...found.map((each) => el("article", {class: `matter ${each.verdict}`},
    el("h3", {}, each.title),
    each.effects.length ? el("ul", {}, each.effects.map((text) => el("li", {}, text))) : "",
    el("ol", {class: "steps"}, each.steps.map((text) => el("li", {}, prose(text)))),
    each.signs.length ? el("details", {}, el("summary", {}, "Evidence"), el("ul", {}, each.signs.map((text) => el("li", {}, text)))) : "",
  )), warnings.map((text) => el("p", {}, state("care", ""), prose(text)))];
}

function eventList(list) {
  return [title("Latest events", "ovenbird events --follow"), el("ol", {class: "events", tabindex: 0, id: "events-list"}, list.map(eventItem)),
    el("a", {id: "all-events", href: "#/events"}, "List all events")];
}

function hosts([found, backups]) {
  const names = Object.keys(found.shown.find((each) => Object.keys(each.databases).length)?.databases ?? {});
  const row = (each) => el("tr", {},
    el("th", {scope: "row"}, linkTo("Host", each.name)),
    el("td", {class: "quiet"}, each.roles.join(", "), el("div", {}, [each.zone && `zone ${each.zone}`, each.address,
      each.tunnel_address !== each.address && `tunnels ${each.tunnel_address}`].filter(Boolean).join(", "))),
    el("td", {title: each.note}, state(each.state, each.is_cut_off ? "cut off" : undefined), each.silent_s ? el("div", {class: "quiet"}, "no heartbeat") : ""),
    names.map((name) => el("td", {"data-of": each.databases[name] && name, class: ["leader", "follower", undefined].includes(each.databases[name]) ? "" : each.state},
      {leader: "★ leader"}[each.databases[name]] ?? each.databases[name] ?? "")),
    el("td", {}, each.does.join("; ")));
  const made = (backup) => (backup ? `made ${clock(1000 * backup.made_s)} on ${backup.host}` : "none");
  const saved = `Latest backup: ${made(backups.latest)}. Copied off site: ${made(backups.off_site)}. `;
  return [title("Hosts", "ovenbird status"), el("div", {class: "many", id: "all-hosts"}, el("table", {class: "cards"},
    el("thead", {}, el("tr", {}, ["host", "roles", "state", ...names, "activity"].map((text) => el("th", {scope: "col"}, text)))),
    el("tbody", {}, found.shown.map(row))), rest(found, "Host")),
    el("p", {class: "quiet"}, saved, code("ovenbird backup list")),
    el("p", {class: "quiet"}, "To see the impact of a host failure: ", code(`ovenbird check --without ${found.shown[0]?.name ?? "HOST"}`))];
}

function routers([found, chosen]) {
  if (!found.shown.length) return [title("Routers", "ovenbird gateway list"), el("p", {}, found.are_known ? "No router has an external network." : "The routers' active gateways are unknown.")];
  const one = found.shown.find((each) => each.name === chosen) ?? found.shown[0];
  const gatewayState = (of, each) => {
    const word = each.state !== "well" ? WORDS[each.state] : each.name === of.active ? "active" : "standby";
    return el("div", {title: each.note}, `${each.name} `, state(each.state, word));
  };
  const row = (each) => el("tr", {class: each === one && "chosen"},
    el("th", {scope: "row"}, el("button", {id: `choose ${each.name}`, "aria-pressed": each === one, click: () => { router = each.name; render(); }}, each.name)),
    el("td", {}, each.active ? each.gateways.filter((other) => other.name === each.active).map((other) => gatewayState(each, other)) : state(each.state, each.note)),
    el("td", {}, each.since_ms ? `since ${clock(each.since_ms)}: ${causeOf(each.changes[0] ?? each)}` : ""),
    el("td", {}, each.gateways.filter((other) => other.name !== each.active).slice(0, 3).map((other) => gatewayState(each, other))));
  return [title("Routers", "ovenbird gateway list"), el("div", {class: "halves"},
    el("div", {class: "many", tabindex: 0, id: "all-routers"}, el("table", {class: "cards"},
      el("thead", {}, el("tr", {}, ["router", "active gateway", "last change", "standbys"].map((text) => el("th", {scope: "col"}, text)))),
      el("tbody", {}, found.shown.map(row))), rest(found, "Router")),
    el("div", {}, title(`Gateway history of ${one.name}`, `ovenbird gateway history --router ${one.name.split("_")[0]}`),
      el("ol", {class: "events", tabindex: 0, id: "changes"}, one.changes.map(change)),
      el("a", {href: `#/Router/${one.name.split("_")[0]}`}, "Open the router, with its whole history")))];
}

function tables(found) {
  const row = (kind, each) => el("tr", {}, el("th", {scope: "row"}, linkTo(kind, each.name)),
    el("td", {}, each.where, each.note && el("div", {class: "quiet"}, each.note)), el("td", {}, state(each.state)));
  return found.map((table) => el("section", {"aria-label": table.title}, title(`${table.title} (${table.count})`, table.command),
    el("div", {class: "many", id: `all ${table.title}`}, el("table", {class: "cards"}, el("tbody", {}, table.shown.map((each) => row(table.kind, each)))), rest(table, table.kind))));
}

function drills(runs) {
  if (!runs.length) return [title("Drills", "ovenbird drill list"), el("p", {class: "quiet"}, "No drill reports found. To show those in another directory, run ", code("ovenbird ui --reports DIRECTORY"), ".")];
  const outage = (what, ms) => (typeof ms === "number" ? el("td", {"data-of": what}, `${Math.round(ms)} ms`) : el("td"));
  const row = (each) => el("tr", {},
    el("th", {scope: "row"}, el("a", {id: `run ${each.name}`, href: `drill?run=${encodeURIComponent(each.name)}`}, short(each.drill, 40))),
    el("td", {}, state({pass: "well", fail: "bad"}[each.outcome] ?? "unknown", each.outcome)),
    el("td", {}, clock(each.at_ms)), el("td", {class: "quiet"}, each.where),
    outage("traffic outage", each.outage_ms), outage("write outage", each.write_outage_ms),
    el("td", {}, each.reasons[0], el("details", {}, el("summary", {}, "Command"), code(each.command))));
  return [title("Drills", "ovenbird drill report FOLDER"), el("table", {class: "cards"},
    el("thead", {}, el("tr", {}, ["drill", "verdict", "time", "target", "traffic outage", "write outage", "reason"].map((text) => el("th", {scope: "col"}, text)))),
    el("tbody", {}, runs.map(row)))];
}

/** Drill reports are local files, so `ovenbird ui` serves them, not the API. */
async function refreshDrills() {
  const answer = await fetch("drills", {signal: AbortSignal.timeout(10000)}).catch(() => null);
  if (answer?.ok) show("drills", await answer.json(), drills);
}

const BOX_WIDTH = 196, BOX_HEIGHT = 42, STEP = 54, TOP = 44, TOTAL_WIDTH = 1220;
const short = (text, most) => (text.length > most ? `${text.slice(0, most - 1)}…` : text);

function picture({layers, links, around}) {
  const gap = (TOTAL_WIDTH - 16 - layers.length * BOX_WIDTH) / (layers.length - 1), at = new Map();
  layers.forEach((layer, column) => layer.nodes.forEach((node, row) => at.set(node.id, {column, x: 8 + column * (BOX_WIDTH + gap), y: TOP + row * STEP})));
  const rows = Math.max(1, ...layers.map((layer) => layer.nodes.length + (layer.more ? 1 : 0)));
  const drawn = svg("svg", {viewBox: `0 0 ${TOTAL_WIDTH} ${TOP + rows * STEP}`, role: "group"});
  for (const link of [...links].sort((one, other) => (one.kind === "carries") - (other.kind === "carries"))) drawn.append(...line(link, at));
  layers.forEach((layer, column) => {
    const x = 8 + column * (BOX_WIDTH + gap);
    drawn.append(svg("text", {class: "title head", x, y: 14}, layer.title), svg("text", {class: "command head", x, y: 30}, layer.command));
    for (const node of layer.nodes) drawn.append(box(node, at.get(node.id), () => highlight(drawn, node.id, links, at)));
    if (layer.more) drawn.append(svg("text", {class: "note head", x, y: TOP + layer.nodes.length * STEP + 16}, `and ${layer.more} more`));
  });
  drawn.addEventListener("mouseleave", () => drawn.classList.remove("some"));
  // In Chromium, an SVG element with a focus listener is a tab stop, so the listener is on the frame.
  const frame = el("div", {class: "wide"}, drawn);
  frame.addEventListener("focusout", () => drawn.classList.remove("some"));
  const legend = el("p", {class: "quiet"}, "Thick line: active gateway. Dashed line: standby. ✕ broken. ‖ drained. Select a box to open its page.");
  return [title(around ? `Surroundings of ${around}` : "Network", "ovenbird get"), frame, legend];
}

function line({one, other, kind}, at) {
  const from = at.get(one), to = at.get(other), same = from.column === to.column;
  const x1 = from.x + (same ? 0 : BOX_WIDTH), y1 = from.y + BOX_HEIGHT / 2, x2 = to.x, y2 = to.y + BOX_HEIGHT / 2, half = same ? x1 - 34 : (x1 + x2) / 2;
  const mark = {"data-ends": JSON.stringify([one, other])};
  const path = svg("path", {...mark, class: kind.split(" ")[0], d: `M${x1} ${y1} C${half} ${y1} ${half} ${y2} ${x2} ${y2}`});
  const x = same ? x1 - 25 : half;
  return kind === "broken" ? [path, svg("text", {...mark, class: "cross", x, y: (y1 + y2) / 2 + 6}, "✕")] : [path];
}

function box(node, {x, y}, lit) {
  const [kind, name] = node.id.split(" ");
  const choose = () => { location.hash = name === "~" ? "/search?kind=Port" : `/${KINDS[kind]}/${name}`; };
  const onKey = (event) => { if (event.key === "Enter" || event.key === " ") { event.preventDefault(); choose(); } };
  const about = `${node.id.split(" ")[0]} ${node.name}: ${WORDS[node.state]}, ${node.note}`;
  return svg("g", {class: `node ${node.state}`, id: `node ${node.id}`, tabindex: 0, role: "link", "aria-label": about, "data-id": node.id,
    mouseenter: lit, focus: lit, click: choose, keydown: onKey},
  svg("title", {}, `${node.name}: ${node.note}`), svg("rect", {x, y, width: BOX_WIDTH, height: BOX_HEIGHT, rx: 6}),
  svg("text", {class: "sign", x: x + 9, y: y + 26}, SIGNS[node.state]),
  svg("text", {class: "name", x: x + 28, y: y + 18}, short(node.name, 17)), svg("text", {class: "note", x: x + 28, y: y + 33}, short(node.note, 25)));
}

/** Highlight everything on a node's paths to the external networks and to the workloads. */
function highlight(drawn, id, links, at) {
  const lit = new Set([id]);
  for (const side of [1, -1]) {
    const todo = [id];
    while (todo.length) {
      const here = todo.pop();
      for (const {one, other} of links) {
        const next = one === here ? other : other === here ? one : null;
        if (next && (at.get(next).column - at.get(here).column) * side > 0 && !lit.has(next)) { lit.add(next); todo.push(next); }
      }
    }
  }
  for (const each of drawn.children) {
    const ends = each.dataset.ends ? JSON.parse(each.dataset.ends) : [each.dataset.id];
    each.classList.toggle("lit", ends.every((end) => lit.has(end)));
  }
  drawn.classList.add("some");
}

function render() {
  for (const each of data.events) events.set(each.id, each);
  const newest = [...events.values()].sort((one, other) => other.at_ms - one.at_ms).slice(0, MAX_EVENTS);
  events.clear();
  for (const each of newest) events.set(each.id, each);
  verdict();
  show("matters", [data.matters, data.warnings], matters);
  show("events", newest, eventList);
  show("picture", data.picture, picture);
  show("hosts", [data.hosts, data.backups], hosts);
  show("tables", data.tables, tables);
  show("routers", [data.routers, router], routers);
}
