/** The editor with its plan beside it. Parameters: `type` and `name` of a resource, or the title of an `example`. */
import { indexOf, pathOf, request } from "../core/api.js";
import { cached, poll } from "../core/data.js";
import { h } from "../core/dom.js";
import { toYaml } from "../core/format.js";
import { redraw } from "../core/redraw.js";
import { href, route } from "../core/route.js";
import { editor, goToLine } from "../edit/editor.js";
import { example, EXAMPLE_TITLES } from "../edit/examples.js";
import { kindOf, lineOf, outline } from "../edit/outline.js";
import { applied, applyForm, makePlan, planDetails } from "../edit/plan.js";
import { copyButton } from "../inspection/text.js";
import { authored, kinds, resourcePath } from "../model/kinds.js";
import { button, card, columns, empty, heading, linkButton, loaded, muted, notice } from "../parts/basics.js";

const PAUSE_MS = 350; // after the last key, until the text is planned

/** Drafts that were changed and not applied. They stay while the user looks at other views. */
const unsaved = new Map();
let discarded = 0;

addEventListener("beforeunload", (event) => unsaved.size && event.preventDefault());

export function view(mesh) {
  const { type, name } = route.params;
  const key = `${mesh.name} ${type} ${name} ${route.params.example}`;
  const draftOf = (all) => cached(`draft ${key} ${discarded}`, 0, () => unsaved.get(key) ?? newDraft(key, mesh, all));
  return [
    heading(name ? `Edit ${type} ${name}` : "Editor", "Nothing is written until you apply the plan."),
    mesh.isPast && notice("info", "The editor always uses the current state."),
    loaded(kinds(), (all) => loaded(draftOf(all), (draft) => workspace(mesh, all, draft))),
  ];
}

/** `{key, text, settled, since, round}`. settled: the text at the last pause. round: counts requests to plan again. */
async function newDraft(key, mesh, all) {
  const { type, name } = route.params;
  const response = all.has(type) ? await request(resourcePath(all.get(type), mesh.name, name)) : null;
  const text = response ? `${toYaml(authored(await response.json()))}\n` : await example(route.params.example, mesh);
  return { key, text, settled: text, since: response && indexOf(response), round: 0 };
}

function workspace(mesh, all, draft) {
  const lines = outline(draft.text);
  const transaction = { body: draft.settled, type: "yaml", since: draft.since };
  const isPlanned = draft.settled.trim() && !draft.written;
  const plan = isPlanned
    ? cached(`plan ${draft.key}`, `${draft.round} ${draft.settled}`, () => makePlan(transaction))
    : null;
  const isCurrent = plan && !plan.isStale && draft.settled === draft.text;
  const faults = plan?.error ? faultsOf(plan.error, lines) : [];
  const onChange = (text) => change(draft, text);
  const discard = () => {
    unsaved.delete(draft.key);
    discarded++;
  };
  const text = [
    editor({ text: draft.text, onChange, faults: isCurrent ? faults : [], known: namesIn(mesh, all, lines) }),
    h(
      "p.muted",
      h("kbd", "Ctrl"),
      " ",
      h("kbd", "Space"),
      " shows completions. Separate resources with ---.",
    ),
  ];
  return columns(
    card("Resources", text, unsaved.has(draft.key) && button(discard, "Discard"), copyButton(draft.text)),
    plan ? planCard(draft, plan, faults, isCurrent) : card("Plan", draft.written ? applied(draft.written) : examples()),
  );
}

function change(draft, text) {
  const settle = () => {
    draft.settled = text;
    redraw();
  };
  clearTimeout(draft.timer);
  Object.assign(draft, { text, written: null, timer: setTimeout(settle, PAUSE_MS) });
  unsaved.set(draft.key, draft);
}

/** What completion offers. The schemas of the kinds in the text are loaded before it asks for them. */
function namesIn(mesh, all, lines) {
  const schemaOf = (kind) => (all.has(kind) ? poll(pathOf("_schemas", kind)).data : undefined);
  for (let document = 0; document <= lines.at(-1).document; document++) schemaOf(kindOf(lines, document));
  const names = (items) => [...new Set(items.map((item) => item.name))];
  const writable = [...all.values()].filter((kind) => !kind.readOnly);
  return { schemaOf, kinds: names(writable), meshes: names(mesh.meshes), services: names(mesh.services) };
}

/** `{field, reason, line}` of each fault in an ApiError; the line is -1 if it is unknown. */
function faultsOf({ body, message }, lines) {
  const located = (fault) => ({ ...fault, line: lineOf(lines, body.operation?.position ?? 0, fault.field ?? "") });
  if (body.invalid_parameters?.length) return body.invalid_parameters.map(located);
  return [{ reason: message, line: Number(message.match(/line (\d+)/)?.[1] ?? 0) - 1 }];
}

function planCard(draft, plan, faults, isCurrent) {
  const fault = ({ field, reason, line }) =>
    notice(
      "error",
      field && h("code", field),
      h("p", reason),
      line >= 0 && button(() => goToLine(line), `Line ${line + 1}`),
    );
  const again = () => Object.assign(draft, { since: null, round: draft.round + 1 });
  const done = (written) => {
    Object.assign(draft, { written, since: written.index });
    unsaved.delete(draft.key);
  };
  const conflict = plan.error?.status === 412 &&
    empty("The resource was modified in the meantime. Plan again to see what you would overwrite.");
  const details = h(
    "div.plan",
    { "aria-busy": !isCurrent },
    plan.error ? [faults.map(fault), conflict] : loaded(plan, planDetails),
  );
  const form = applyForm(isCurrent && !plan.error ? plan.data : null, done);
  return card("Plan", [details, form], !isCurrent && muted("Planning…"), button(again, "Plan again"));
}

function examples() {
  const links = EXAMPLE_TITLES.map((title) => linkButton(href("edit", { example: title }), title));
  return [empty("Type or paste YAML to see what it would change. Or start from an example:"), h("div.actions", links)];
}
