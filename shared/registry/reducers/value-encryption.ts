import { Type } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";
import { EncryptedText, isEncrypted } from "#shared/model/workload-values.ts";
import { ownerOfProfile } from "#shared/registry/queries/reconciled-groups.ts";
import { mapStoredValues, VALUE_TOPICS } from "#shared/registry/queries/stored-values.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { Count, Id } from "#shared/registry/records/shared-field-schemas.ts";
import { recordsOf } from "#shared/registry/tables.ts";
import { markClearText } from "./clear-text.ts";
import { rule } from "./define-command.ts";
import { done, recordSet, type Touched } from "./result-types.ts";

const Rewrite = Type.Object({
  topic: Type.Enum(VALUE_TOPICS),
  id: Id,
  /** The record's version when its values were read. */
  as_of: Count,
  /** In the order of `storedValuesOf`. A value that is null or missing stays as it is. */
  values: Type.Array(Nullable(EncryptedText)),
});

/** Stores workloads' values under the active key. They mean the same, so no record gets a new version. */
const encryptValues = rule({ records: Type.Array(Rewrite) }, (state, { records }, { index }) => {
  const rewritten: Touched[] = [];
  let wereClear = false;
  for (const { topic, id, as_of, values } of records) {
    const existing = recordsOf(state, topic).get(id);
    if (existing === undefined || versionOf(state, topic, id) !== as_of) continue;
    const owner = topic === "profiles" ? ownerOfProfile(state, id) : undefined;
    const replacements = values.values();
    const record = mapStoredValues(topic, existing, (value) => {
      const replacement = replacements.next().value ?? value;
      wereClear ||= replacement !== value && !isEncrypted(value);
      return replacement;
    });
    recordsOf(state, topic).set(id, { ...record, ...(owner !== undefined && { owner }) });
    rewritten.push(recordSet(topic, id));
  }
  return { ...done(wereClear ? markClearText(state, index) : []), rewritten };
});

export const valueEncryptionRules = { "values.encrypt": encryptValues };
