import type { LoginKeys } from "#agent/ports/database-logins.ts";
import { reencrypted } from "#shared/model/workload-values.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { storesEncryptedValues } from "#shared/registry/level-6/readers.ts";
import { storedValuesOf, VALUE_TOPICS, valueHolders } from "#shared/registry/queries/stored-values.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import type { RegistryState } from "#shared/registry/state.ts";

type Command = CommandOf<"values.encrypt">;

const COMMAND_CHARS_MAX = 128 * 1024;
/** Bounds the time that one round blocks the event loop. */
const ROUND_VALUES_MAX = 2000;

/** Finds the workloads' values that are stored in clear text, or under another key than the active one. */
export class ValueEncryption {
  /** The records that need no change while this host has the same keys. Records are immutable. */
  #finished = new WeakSet<object>();
  #keys = "";
  /** The versions of the tables when all their records were finished. */
  #versions = "";

  /** Returns the next command that encrypts with the key `active`, or null if there is none. */
  next(
    state: Readonly<RegistryState>,
    keys: Pick<LoginKeys, "held" | "cipherFor">,
    active: string,
  ): Command | null {
    if (!storesEncryptedValues(state)) return null;
    const held = `${active} ${keys.held.size}`;
    if (held !== this.#keys) [this.#keys, this.#finished, this.#versions] = [held, new WeakSet(), ""];
    const versions = VALUE_TOPICS.map((topic) => state.topicVersions[topic]).join(" ");
    if (versions === this.#versions) return null;
    const cipher = keys.cipherFor(active);
    const records: Command["records"] = [];
    let [chars, count] = [0, 0];
    for (const { topic, id, record } of valueHolders(state)) {
      if (chars > COMMAND_CHARS_MAX || count > ROUND_VALUES_MAX) break;
      if (this.#finished.has(record)) continue;
      const values = storedValuesOf(topic, record).map((value) => {
        const current = chars > COMMAND_CHARS_MAX ? value : reencrypted(value, cipher);
        if (current === value) return null;
        chars += current.length;
        count += 1;
        return current;
      });
      if (values.every((one) => one === null)) this.#finished.add(record);
      else records.push({ topic, id, as_of: versionOf(state, topic, id), values });
    }
    if (records.length > 0) return { type: "values.encrypt", records };
    this.#versions = versions;
    return null;
  }
}
