import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { TASK_TEMPLATE_FIELDS } from "#shared/contract/tasks.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import type { RunOwner } from "#shared/model/one-off-instances.ts";
import { metadataOf } from "#shared/registry/level-6/instance-metadata.ts";
import { creationOrder, defineInstance } from "./instance-spec.ts";
import { compact } from "./section.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";
import { mountsIn } from "#shared/model/volume-mounts.ts";
import { parseVolumes } from "./volume-spec.ts";

const OWNER_CHARS_MAX = 200;

export interface OneOffContext {
  readonly view: ClusterView;
  readonly path: DocumentPath;
  readonly newUuid: () => string;
}

/**
 * Describes a stopped one-off instance of a workload, and where it may be placed. The workload's own instances keep
 * their disks and own volumes, their fixed port and their addresses. Its values stay as they are. Throws `bad_request`.
 */
export function oneOffOrder(context: OneOffContext, workload: InstanceSpec, owner: RunOwner) {
  const { port: _port, ...params } = workload.params ?? {};
  const spec: InstanceSpec = {
    ...pickFields(workload, [...TASK_TEMPLATE_FIELDS, "hvparams", "host"]),
    params,
    volumes: mountsIn(parseVolumes(workload.volumes)).mounts ?? {},
    disk_template: "diskless",
    nics: (workload.nics ?? []).map(({ mac: _mac, ip: _ip, ...nic }) => nic),
    auto_balance: false,
    state: "down",
  };
  const purpose = owner.kind === "release" ? "release" : "run";
  const prefix = owner.name.replaceAll(/[^\w-]/g, "-").slice(0, OWNER_CHARS_MAX);
  const instance = defineInstance(
    { ...context, cipher: NO_CIPHER },
    `${prefix}-${purpose}-${context.newUuid().slice(0, 8)}`,
    spec,
  );
  const { wish: request, where } = creationOrder(context, instance, spec);
  const { host: likely, ...others } = where;
  return {
    wish: { ...request, metadata: metadataOf(owner) },
    where: { ...others, ...compact({ likely }), ignorePolicy: true },
  };
}
