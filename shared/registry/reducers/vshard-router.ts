import { Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { done, refuse, recordSet, recordDeleted } from "./result-types.ts";
import { rule } from "./define-command.ts";

// Assigning and releasing a router are idempotent: the Orchestrator API reference defines no error for repeats.

const assignRouter = rule({ uuid: Uuid }, (state, { uuid }) => {
  if (!state.nodes.has(uuid)) return refuse("node_not_registered", { node: uuid });
  if (state.routers.has(uuid)) return done([]);
  state.routers.set(uuid, { uuid });
  return done([recordSet("routers", uuid)]);
});

const releaseRouter = rule({ uuid: Uuid }, (state, { uuid }) =>
  done(state.routers.delete(uuid) ? [recordDeleted("routers", uuid)] : []),
);

export const routerRules = { "router.assign": assignRouter, "router.release": releaseRouter };
