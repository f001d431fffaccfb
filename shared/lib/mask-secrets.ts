import { findCredentials, findCredentialsInArguments, isSecret, type Span } from "./find-credentials.ts";

export const MASK = "********";

/** All that 0.5.0 masked within a text. Its exports must still apply. */
const FORMER_PATTERN = /:[^\s:/@]+@(?!sha\d+:)/g;

type Values = Readonly<Record<string, unknown>>;

export { isSecret };

/** Detects a private key in PEM, OpenSSH or PuTTY format. */
export function hasPrivateKey(text: string): boolean {
  return /PRIVATE KEY|PuTTY-User-Key-File/.test(text);
}

/** Masks the secrets that can be recognized without a field name. */
export function maskedText(text: string): string {
  return withMasks(text, findCredentials(text));
}

/** Like `maskedText`, for the arguments of a command. */
export function maskedArguments(command: readonly string[]): string[] {
  return findCredentialsInArguments(command).map((spans, at) => withMasks(command[at] ?? "", spans));
}

function withMasks(text: string, spans: readonly Span[]): string {
  return hasPrivateKey(text) ? MASK : maskSpans(text, spans);
}

/** Replaces the spans of a text. Those that overlap get one mask. */
export function maskSpans(text: string, spans: readonly Span[]): string {
  let [masked, end] = ["", 0];
  for (const [from, to] of spans.toSorted(([a], [b]) => a - b)) {
    if (from >= end) masked += `${text.slice(end, from)}${MASK}`;
    end = Math.max(end, to);
  }
  return masked + text.slice(end);
}

/** Masks secrets at every depth of options or parameters, for viewers and operators. */
export function withoutSecrets(values: Values, isSecretName = isSecret): Values {
  const masked = (value: unknown): unknown => {
    if (typeof value === "string") return maskedText(value);
    if (typeof value !== "object" || value === null) return value;
    if (isTextList(value)) return maskedArguments(value);
    return Array.isArray(value) ? value.map(masked) : withoutSecrets(value as Values, isSecretName);
  };
  return Object.fromEntries(
    Object.entries(values).map(([name, value]) => [
      name,
      isSecretName(name) && value !== null && value !== "" ? MASK : masked(value),
    ]),
  );
}

export function isTextList(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every((one) => typeof one === "string");
}

/** Whether a client has written back a stored value as it is shown, by this version or by an earlier one. */
export function isWrittenBack(given: unknown, stored: unknown, masked: unknown): boolean {
  if (given === masked || given === stored) return true;
  if (typeof stored === "string")
    return given === maskedText(stored) || given === stored.replaceAll(FORMER_PATTERN, `:${MASK}@`);
  if (!isContainer(given) || !isContainer(stored)) return false;
  const keys = Object.keys(stored);
  return (
    Object.keys(given).length === keys.length &&
    keys.every((key) =>
      isWrittenBack(given[key], stored[key], isContainer(masked) ? masked[key] : stored[key]),
    )
  );
}

const isContainer = (value: unknown): value is Values => typeof value === "object" && value !== null;

/** Lets a client write back masked data: a value equal to the masked stored value keeps the stored one. */
export function restoreMaskedSecrets<T extends Values>(
  given: T,
  stored: Values,
  mask: (values: Values) => Values = withoutSecrets,
): T {
  if (!JSON.stringify(given).includes(MASK)) return given;
  const maskedStored = mask(stored);
  return Object.fromEntries(
    Object.entries(given).map(([name, value]) => {
      const isUnchanged =
        Object.hasOwn(stored, name) && isWrittenBack(value, stored[name], maskedStored[name]);
      return [name, isUnchanged ? stored[name] : value];
    }),
  ) as T;
}
