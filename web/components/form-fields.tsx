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
      "required" | "placeholder" | "autocomplete" | "autofocus" | "defaultValue" | "min" | "max"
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

export function SelectField(props: Labelled & { readonly children: ComponentChildren }) {
  const { label, name, hint, children } = props;
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <select id={id} name={name} aria-describedby={`${id}-hint`}>
        {children}
      </select>
      <span id={`${id}-hint`} class="muted small">
        {hint}
      </span>
    </div>
  );
}
