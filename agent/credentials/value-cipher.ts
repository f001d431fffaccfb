import { ENCRYPTED_PREFIX, isEncrypted, type ValueCipher } from "#shared/model/workload-values.ts";
import { storedValuesOf, valueHolders } from "#shared/registry/queries/stored-values.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { keyIdOf, type LoginKey, type LoginLocation } from "./database-login-cipher.ts";

/** The same for all values, because records pass them on: a profile to its instances, and a task to its runs. */
const LOCATION: LoginLocation = { node: "workload value", field: "user" };

interface Keys {
  /** Returns the key that encrypts, or null to store clear text. */
  readonly active: () => LoginKey | null;
  readonly byId: (id: string) => LoginKey | undefined;
}

/** Encrypts and decrypts workloads' values with the login keys. */
export function valueCipher({ active, byId }: Keys): ValueCipher {
  return {
    encrypt(text) {
      const key = active();
      return key === null ? text : ENCRYPTED_PREFIX + key.encrypt(text, LOCATION);
    },
    decrypt(value) {
      if (!isEncrypted(value)) return value;
      return byId(keyIdOf(value))?.decrypt(value.slice(ENCRYPTED_PREFIX.length), LOCATION) ?? value;
    },
  };
}

/** Records are immutable, so each is searched once. */
const keyIdsByRecord = new WeakMap<object, readonly string[]>();

/** Yields the IDs of the keys that the registry's values need. */
export function* valueKeyIds(state: Readonly<RegistryState>): Generator<string> {
  for (const { topic, record } of valueHolders(state)) {
    const ids = keyIdsByRecord.get(record) ?? [
      ...new Set(storedValuesOf(topic, record).filter(isEncrypted).map(keyIdOf)),
    ];
    keyIdsByRecord.set(record, ids);
    yield* ids;
  }
}
