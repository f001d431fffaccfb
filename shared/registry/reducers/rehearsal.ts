import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { rule } from "./define-command.ts";
import { done, recordSet } from "./result-types.ts";

/** Lets an instance or a scaling group run in a rehearsal. Does nothing in any other cluster. */
const start = rule({ id: Uuid }, (state, { id }) => {
  const { cluster, instances, scalingGroups } = state;
  if (cluster?.rehearsal === undefined || cluster.rehearsal.started.includes(id)) return done([]);
  const started = [...cluster.rehearsal.started, id].filter(
    (one) => instances.has(one) || scalingGroups.has(one),
  );
  state.cluster = { ...cluster, rehearsal: { started } };
  return done([recordSet("cluster", "")]);
});

export const rehearsalRules = { "rehearsal.start": start };
