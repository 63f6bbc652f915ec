// Refreshes the data every few seconds, and at once after each event.

/** Return the JSON at a path, or throw an error whose message is meant for users. */
async function ask(path) {
  let answer, text;
  try {
    answer = await fetch(path, {signal: AbortSignal.timeout(20000), cache: "no-store"});
    text = await answer.text();
    if (answer.ok) return JSON.parse(text);
    if (text.startsWith("{")) text = JSON.parse(text).error.message;
  } catch {
    throw new Error(answer ? "the cluster's response was cut off" : "ovenbird ui does not respond");
  }
  throw new Error(text.trim());
}

async function refresh() {
  clearTimeout(timer);
  const request = ++requestCount;
  refreshDrills();
  if (!document.hidden) refreshView();
  try {
    const received = await ask("v1/page");
    if (request !== requestCount) return;
    [data, seenMs, lastError] = [received, performance.now(), ""];
    render();
  } catch (error) {
    lastError = error.message;
  }
  if (request === requestCount) scheduleRefresh(document.hidden ? HIDDEN_MS : REFRESH_MS);
}
function scheduleRefresh(ms) {
  clearTimeout(timer);
  timer = setTimeout(refresh, ms);
}

let stream = null;
/** Only a tab that is in use has a stream, because a browser opens at most six connections to one server. */
function listen() {
  stream?.close();
  if (document.hidden || !document.hasFocus()) return;
  stream = new EventSource(`v1/events/stream?after=${encodeURIComponent([...events.keys()][0] ?? "")}`);
  stream.onmessage = (message) => {
    const event = JSON.parse(message.data);
    if (events.has(event.id)) return;
    events.set(event.id, event);
    fresh.add(event.id);
    render();
    scheduleRefresh(300);
  };
  stream.onerror = ({target}) => { if (target.readyState === EventSource.CLOSED) setTimeout(listen, REFRESH_MS); };
}

render();
listen();
followAddress();
refreshDrills();
scheduleRefresh(REFRESH_MS);
setInterval(verdict, 1000);
for (const name of ["focus", "blur"]) addEventListener(name, listen);
document.addEventListener("visibilitychange", () => { listen(); if (!document.hidden) refresh(); });
