import { canonicalJson } from "./canonical-json.ts";

export const MASK = "********";

/** Parts of names whose values are secret: `osparams_secret`, `rapi-password`, `privateKey`, `DB_PASS`, `dbPwd`, `masterauth`. */
const SECRET_NAME =
  /secret|passw|passphrase|(?:^|_|db|user|root|admin|require)pass(?:_|$)|pwd|private|token|credential|verifier|authorization|cookie|api_?key|^(?:user_data|masterauth|primaryauth|rename_command)$/;
/** The password of `scheme://user:password@host`, or of Tarantool's `user:password@host`. An image's `name:tag@sha256:…` has none. */
const URI_PASSWORD = /:[^\s:/@]+@(?!sha\d+:)/g;

type Values = Readonly<Record<string, unknown>>;

export function isSecret(name: string): boolean {
  return SECRET_NAME.test(name.toLowerCase().replaceAll("-", "_"));
}

/** Detects a private key in PEM, OpenSSH or PuTTY format. */
export function hasPrivateKey(text: string): boolean {
  return /PRIVATE KEY|PuTTY-User-Key-File/.test(text);
}

/** Masks the secrets that can be recognized without a field name. */
export function maskedText(text: string): string {
  return hasPrivateKey(text) ? MASK : text.replaceAll(URI_PASSWORD, `:${MASK}@`);
}

/** Masks secrets at every depth of options or parameters, for viewers and operators. */
export function withoutSecrets(values: Values, isSecretName = isSecret): Values {
  const masked = (value: unknown): unknown => {
    if (typeof value === "string") return maskedText(value);
    if (typeof value !== "object" || value === null) return value;
    return Array.isArray(value) ? value.map(masked) : withoutSecrets(value as Values, isSecretName);
  };
  return Object.fromEntries(
    Object.entries(values).map(([name, value]) => [
      name,
      isSecretName(name) && value !== null && value !== "" ? MASK : masked(value),
    ]),
  );
}

/** Lets a client write back masked data: a value equal to the masked stored value keeps the stored one. */
export function restoreMaskedSecrets<T extends Values>(given: T, stored: Values): T {
  if (!JSON.stringify(given).includes(MASK)) return given;
  const maskedStored = withoutSecrets(stored);
  return Object.fromEntries(
    Object.entries(given).map(([name, value]) => {
      const isUnchanged =
        Object.hasOwn(stored, name) && canonicalJson(value) === canonicalJson(maskedStored[name]);
      return [name, isUnchanged ? stored[name] : value];
    }),
  ) as T;
}
