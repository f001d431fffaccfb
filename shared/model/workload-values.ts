import { Type } from "typebox";

import { AppError } from "#shared/errors/app-error.ts";
import { isRecord } from "#shared/lib/json.ts";
import { MASK } from "#shared/lib/mask-secrets.ts";

// A workload's values are the texts of its variables, files and parameters. Any of them may be a secret, so all are
// encrypted before they enter the registry, and masked for those who may not read secrets. Earlier versions stored
// them in clear text, which the leader encrypts where it finds it.

/** Begins an encrypted value. No variable can contain it, so a program never gets a ciphertext by mistake. */
export const ENCRYPTED_PREFIX = "\u0000";
const ENCRYPTED = /^\0\d\.[\w-]+\.[\w-]+$/;

export const EncryptedText = Type.String({ pattern: ENCRYPTED.source });
export const isEncrypted = (value: string): boolean => ENCRYPTED.test(value);

/** The parameters that muster itself reads. They stay in clear text. */
const PUBLIC_PARAMS: ReadonlySet<string> = new Set(["port", "guest_port", "firmware", "dns", "command"]);

export interface ValueCipher {
  /** Deterministic for one key, so that equal specs stay equal. Throws `logins_unavailable`. */
  readonly encrypt: (text: string) => string;
  /** Returns a value as it is if it is not encrypted, or if this host lacks its key. */
  readonly decrypt: (value: string) => string;
}

/** For values that come from the registry, and so are in their stored form already. */
export const NO_CIPHER: ValueCipher = { encrypt: (text) => text, decrypt: (value) => value };

/** Returns what replaces a value. `place` is unique within a workload, such as `env.NAME`. */
export type MapValue = (value: string, place: string) => string;

type Fields = Readonly<Record<string, unknown>>;
type MapEntry = (entry: unknown, name: string, map: (value: string) => string) => unknown;

/** A profile's parameter may be any JSON value, which its instances get as text. */
const mapParameter: MapEntry = (entry, name, map) => {
  if (entry === null || PUBLIC_PARAMS.has(name)) return entry;
  const text = typeof entry === "string" ? entry : JSON.stringify(entry);
  const mapped = map(text);
  return mapped === text ? entry : mapped;
};
const mapText: MapEntry = (entry, _name, map) => (typeof entry === "string" ? map(entry) : entry);
const mapFile: MapEntry = (entry, _name, map) =>
  isRecord(entry) ? mapFields(entry, ["text", "base64"], (part) => mapText(part, "", map)) : entry;

const MAPS = { env: mapText, files: mapFile, params: mapParameter };
/** Nova's `metadata` becomes parameters. */
const PROFILE_MAPS = { ...MAPS, metadata: mapParameter };

function mapFields<T extends object>(
  holder: T,
  names: readonly string[],
  map: (value: unknown, name: string) => unknown,
): T {
  const present = names.filter((name) => Object.hasOwn(holder, name));
  return {
    ...holder,
    ...Object.fromEntries(present.map((name) => [name, map((holder as Fields)[name], name)])),
  };
}

/** Visits the values in the order of their names, because the order of a record's keys differs between agents. */
function mapMaps<T extends object>(holder: T, maps: Readonly<Record<string, MapEntry>>, map: MapValue): T {
  return mapFields(holder, Object.keys(maps), (entries, field) =>
    isRecord(entries)
      ? mapFields(entries, Object.keys(entries).toSorted(), (entry, name) =>
          maps[field]?.(entry, name, (value) => (value === "" ? value : map(value, `${field}.${name}`))),
        )
      : entries,
  );
}

/** Replaces each value of a Senlin profile's spec. */
export function mapProfileValues<T extends object>(spec: T, map: MapValue): T {
  return mapFields(spec, ["properties"], (properties) =>
    isRecord(properties)
      ? mapFields(mapMaps(properties, PROFILE_MAPS, map), ["user_data"], (text, name) =>
          typeof text === "string" && text !== "" ? map(text, name) : text,
        )
      : properties,
  );
}

/** Replaces each value of an instance, or of a description of one, of a task or of a scaling group. */
export function mapValues<T extends object>(workload: T, map: MapValue): T {
  return mapFields(mapMaps(workload, MAPS, map), ["profile"], (profile) =>
    isRecord(profile) ? mapProfileValues(profile, map) : profile,
  );
}

/** Returns a workload's values by their places. */
export function valuesOf(workload: object): ReadonlyMap<string, string> {
  const values = new Map<string, string>();
  mapValues(workload, (value, place) => (values.set(place, value), value));
  return values;
}

export const maskedValues = <T extends object>(workload: T): T => mapValues(workload, () => MASK);

export const decryptValues = <T extends object>(workload: T, { decrypt }: ValueCipher): T =>
  mapValues(workload, decrypt);

/** Returns a value for those who may read secrets. One that this host cannot decrypt is masked. */
export function shownValue(value: string, { decrypt }: ValueCipher): string {
  const text = decrypt(value);
  return isEncrypted(text) ? MASK : text;
}

export const shownValues = <T extends object>(workload: T, cipher: ValueCipher): T =>
  mapValues(workload, (value) => shownValue(value, cipher));

/** Like `decryptValues`, for a host that needs all values. Throws `logins_unavailable` if it lacks a key. */
export function requireValues<T extends object>(workload: T, { decrypt }: ValueCipher): T {
  return mapValues(workload, (value, place) => {
    const text = decrypt(value);
    if (!isEncrypted(text)) return text;
    const reason = `this host lacks the key of ${place}, and is requesting it; if the login keys are lost, set the value again`;
    throw new AppError("logins_unavailable", { reason });
  });
}

/** Leaves out the encrypted values, for checks of sizes that they have passed in clear text. */
export const withoutEncrypted = <T extends object>(workload: T): T =>
  mapValues(workload, (value) => (isEncrypted(value) ? "" : value));

/**
 * Encrypts the values that a user has given. One that is unchanged keeps its `stored` form, so that a new key causes no
 * release. Any other ciphertext counts as text, so that no user can have another workload's value decrypted.
 */
export function encryptValues<T extends object>(given: T, cipher: ValueCipher, stored: object = {}): T {
  const former = valuesOf(stored);
  return mapValues(given, (text, place) => {
    const kept = former.get(place);
    return kept !== undefined && (kept === text || cipher.decrypt(kept) === text)
      ? kept
      : cipher.encrypt(text);
  });
}

/** Returns a stored value under the active key, or as it is if this host cannot decrypt it. */
export function reencrypted(value: string, cipher: ValueCipher): string {
  const text = cipher.decrypt(value);
  return text === value && isEncrypted(value) ? value : cipher.encrypt(text);
}
