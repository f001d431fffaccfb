import type { ComponentChildren, ComponentProps } from "preact";
import { useId } from "preact/hooks";

export type FormValues = (name: string) => string;

export function readForm(form: HTMLFormElement): FormValues {
  const data = new FormData(form);
  return (name) => {
    const value = data.get(name);
    return typeof value === "string" ? value : "";
  };
}

/** Preact's typings require a separate props object for each input type. */
const TYPES = { text: { type: "text" }, password: { type: "password" }, number: { type: "number" } } as const;

interface Labelled {
  readonly label: string;
  readonly name: string;
  readonly hint?: string;
}

export function Field(
  props: Labelled & { readonly fault?: string | undefined } & Pick<
      ComponentProps<"input">,
      "required" | "placeholder" | "autocomplete" | "autofocus" | "defaultValue" | "min" | "max" | "step"
    > & { readonly type?: "password" | "number" },
) {
  const { label, hint, fault, type = "text", ...input } = props;
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <input
        id={id}
        {...TYPES[type]}
        required
        autocomplete="off"
        autocapitalize="none"
        spellcheck={false}
        aria-invalid={fault !== undefined}
        aria-describedby={`${id}-hint`}
        {...input}
      />
      <span id={`${id}-hint`} class={fault === undefined ? "muted small" : "fault small"}>
        {fault ?? hint}
      </span>
    </div>
  );
}

/** An optional text field for a list with one item per line; see `linesOf`. */
export function LinesField(
  props: Labelled & {
    readonly placeholder: string;
    readonly isAssignments?: true;
    readonly defaultValue?: string;
  },
) {
  const { label, name, hint, placeholder, isAssignments, defaultValue } = props;
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <textarea
        id={id}
        name={name}
        rows={3}
        defaultValue={defaultValue}
        onInput={isAssignments && validateAssignments}
        placeholder={placeholder}
        autocapitalize="none"
        spellcheck={false}
        aria-describedby={`${id}-hint`}
      />
      <span id={`${id}-hint`} class="muted small">
        {hint}
      </span>
    </div>
  );
}

export function linesOf(text: string): string[] {
  return text.split(/\r?\n/).filter((line) => line.trim() !== "");
}

const ASSIGNMENT = /^\s*([^=\s]+)\s*=(.*)$/;

/** Reads a `LinesField` with `isAssignments`. Other lines are skipped: the form cannot be sent with them. */
export function assignmentsOf(text: string): Record<string, string> {
  const matches = linesOf(text).map((line) => ASSIGNMENT.exec(line) ?? []);
  return Object.fromEntries(
    matches.flatMap(([, name, value = ""]) => (name === undefined ? [] : [[name, value]])),
  );
}

function validateAssignments({
  currentTarget: field,
}: {
  readonly currentTarget: HTMLTextAreaElement;
}): void {
  const wrong = linesOf(field.value).find((line) => !ASSIGNMENT.test(line));
  field.setCustomValidity(wrong === undefined ? "" : `“${wrong}” is not NAME=VALUE.`);
}

/** Returns a form's number, or undefined if its field is empty, which leaves it out of a request. */
export function numberOrNone(text: string): number | undefined {
  return text === "" ? undefined : Number(text);
}

export function SelectField(
  props: Labelled & { readonly children: ComponentChildren; readonly onChoose?: (value: string) => void },
) {
  const { label, name, hint, children, onChoose } = props;
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <select
        id={id}
        name={name}
        onChange={({ currentTarget }) => onChoose?.(currentTarget.value)}
        aria-describedby={`${id}-hint`}
      >
        {children}
      </select>
      <span id={`${id}-hint`} class="muted small">
        {hint}
      </span>
    </div>
  );
}
