import { Type } from "typebox";

import { RECEIVERS_MAX } from "#shared/registry/limits.ts";
import { Count, UserName, Uuid } from "#shared/registry/records/shared-field-schemas.ts";
import { FreeForm } from "#shared/registry/records/profile-and-policy.ts";
import { ReceiverKind } from "#shared/registry/records/webhook-receiver.ts";
import { done, refuse, recordSet, recordDeleted } from "./result-types.ts";
import { ScalingName, checkFreeFormSize } from "./profile-and-policy.ts";
import { rule } from "./define-command.ts";
import { Nullable } from "#shared/model/nullable.ts";

const ActionName = Type.String({ pattern: "^CLUSTER_[A-Z_]{1,64}$" });

const create = rule(
  {
    key: Uuid,
    id: Uuid,
    name: ScalingName,
    kind: ReceiverKind,
    cluster: Nullable(Uuid),
    action: Nullable(ActionName),
    params: FreeForm,
    by: UserName,
    uid: Nullable(Count),
  },
  ({ receivers, scalingGroups }, { key, id, name, ...own }, { at }) => {
    const { params, cluster } = own;
    const error = checkFreeFormSize({ params });
    if (error !== null) return error;
    if (cluster !== null && !scalingGroups.has(cluster))
      return refuse("not_found", { what: `the cluster ${cluster}` });
    if (receivers.has(key) || receivers.values().some((one) => one.id === id))
      return refuse("elastic_refused", { reason: `there is a receiver ${name} already` });
    if (receivers.size >= RECEIVERS_MAX)
      return refuse("limit_reached", { what: "receivers", limit: RECEIVERS_MAX });
    receivers.set(key, { key, id, name, ...own, createdAt: at, updatedAt: null });
    return done([recordSet("receivers", key)]);
  },
);

const update = rule(
  {
    key: Uuid,
    name: Type.Optional(ScalingName),
    action: Type.Optional(ActionName),
    params: Type.Optional(FreeForm),
  },
  ({ receivers }, { key, name, action, params }, { at }) => {
    const existing = receivers.get(key);
    if (existing === undefined) return refuse("not_found", { what: `the receiver ${key}` });
    const error = checkFreeFormSize({ params });
    if (error !== null) return error;
    receivers.set(key, {
      ...existing,
      name: name ?? existing.name,
      action: action ?? existing.action,
      params: params ?? existing.params,
      updatedAt: at,
    });
    return done([recordSet("receivers", key)]);
  },
);

const remove = rule({ key: Uuid }, ({ receivers }, { key }) => {
  if (!receivers.delete(key)) return refuse("not_found", { what: `the receiver ${key}` });
  return done([recordDeleted("receivers", key)]);
});

export const receiverRules = {
  "receiver.create": create,
  "receiver.update": update,
  "receiver.delete": remove,
};
