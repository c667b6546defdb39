/** The control that silences a problem, or shows and expires its silence. */
import { call, pathOf } from "../core/api.js";
import { local, may } from "../core/data.js";
import { h } from "../core/dom.js";
import { redraw } from "../core/redraw.js";
import { badge, button, notice } from "./basics.js";

const DURATIONS_S = { "2 hours": 7200, "1 day": 86400, "1 week": 604800 };

/** Takes an item of `GET /problems`. */
export function silenceControl({ id, severity, silence }) {
  if (!id || (severity === "info" && !silence)) return null;
  const state = local(`silence ${id}`, { comment: "", duration: "2 hours" });
  const failure = state.error && notice("error", state.error.message);
  if (silence) return [details(silence, state), failure];
  if (!may("WRITE")) return null;
  return state.isOpen ? [form(id, state), failure] : h("p.evidence", button(() => (state.isOpen = true), "Silence"));
}

function details({ id, createdBy, endsAt, comment }, state) {
  const author = createdBy.replace(/^mesh-system:/, "");
  return h(
    "p.evidence",
    badge("idle", "Silenced"),
    h("span", `by ${author} until ${new Date(endsAt).toLocaleString()} `, h("q", comment)),
    may("WRITE") && button(() => send(state, pathOf("silences", id), { method: "DELETE" }), "Expire"),
  );
}

function form(problem, state) {
  const onsubmit = (event) => {
    event.preventDefault();
    const body = JSON.stringify({ problem, durationSeconds: DURATIONS_S[state.duration], comment: state.comment });
    send(state, "/silences", { method: "POST", body, headers: { "Content-Type": "application/json" } });
  };
  const oninput = ({ target }) => (state.comment = target.value);
  const onchange = ({ target }) => (state.duration = target.value);
  const option = (name) => h("option", { selected: name === state.duration }, name);
  return h(
    "form.apply",
    { onsubmit },
    h("input", { "aria-label": "Reason", placeholder: "Reason", required: true, value: state.comment, oninput }),
    h("select", { "aria-label": "Duration", onchange }, Object.keys(DURATIONS_S).map(option)),
    h("button.button.primary", "Silence"),
    button(() => (state.isOpen = false), "Cancel"),
  );
}

async function send(state, path, options) {
  try {
    await call(path, {}, options);
    Object.assign(state, { isOpen: false, error: null });
  } catch (error) {
    state.error = error;
  }
  redraw();
}
