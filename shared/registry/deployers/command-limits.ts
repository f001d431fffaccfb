import type { Refusal } from "#shared/errors/kinds.ts";
import { pickFields } from "#shared/lib/pick-fields.ts";
import { runOwnerOf } from "#shared/registry/queries/instance-owners.ts";
import { OPTION_NAMES } from "#shared/registry/records/instance.ts";
import type { Outcome } from "#shared/registry/reducers/result-types.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { accessOf, refusedPartOf, type Holdings } from "./field-limits.ts";
import { ownImageFilter, whyNoNewVersion } from "./own-images.ts";
import { outOfScope, ownsGroup, ownsInstance, ownsRun, ownTasks, type Deployer } from "./own-objects.ts";
import { refuseMoreRuns, sizeCheckOf } from "./size-limits.ts";
import {
  fieldsOfInstance,
  deployedReleases,
  releasesOfGroup,
  type WorkloadFields,
} from "./workload-fields.ts";
import { mountsIn } from "#shared/model/volume-mounts.ts";
import { isInScope } from "#shared/model/user-roles.ts";
import { taskNamed } from "#shared/registry/queries/tasks.ts";

// The commands that the registry accepts from a deployer. Each is validated by its effect on the state in which it is
// applied, so nothing that changes between a plan and its commit can widen it. These are rules of level 6.

type State = Readonly<RegistryState>;
/** A command that has passed its schema. */
type AnyCommand = { readonly type: string; readonly [field: string]: unknown };

/** Runs before a command. Returns its refusal, null, or a check to run after it. */
type Guard = (
  state: State,
  deployer: Deployer,
  command: AnyCommand,
) => Refusal | null | (() => Refusal | null);

const forbidden = (needs: string): Refusal => ({ kind: "forbidden", facts: { needs } });

function holdingsOf(state: State, deployer: Deployer): Holdings {
  const access = new Set(deployedReleases(state, deployer).flatMap((one) => accessOf(state, one)));
  return { access, mayRun: ownImageFilter(state, deployer) };
}

/** Refuses a change, unless it is allowed from one of the releases that the workload had. */
function checkChange(
  context: { readonly state: State; readonly holdings: Holdings; readonly workload: string },
  formers: readonly WorkloadFields[],
  after: WorkloadFields,
): Refusal | null {
  const parts = formers.map((before) => refusedPartOf({ ...context, before, after }));
  if (parts.includes(null)) return null;
  const action = (parts[0] ?? "change %").replace("%", () => context.workload);
  return forbidden(`${action}: only an administrator can do that`);
}

function changesGroup({ isRollback = false } = {}): Guard {
  return (state, deployer, { id, name }) => {
    const group = state.scalingGroups.get(String(id));
    if (group === undefined) return forbidden(`create scaling group ${String(name ?? id)}`);
    const workload = `scaling group ${group.name}`;
    if (!ownsGroup(deployer, group)) return outOfScope(deployer, `change ${workload}`);
    // A group's earlier images are its own, whatever their names. Its earlier secrets may have been withdrawn.
    const holdings = { ...holdingsOf(state, deployer), ...(isRollback && { mayRun: () => true }) };
    const formers = releasesOfGroup(state, group);
    const checkSizes = sizeCheckOf(state, group, workload);
    return () => {
      const changed = state.scalingGroups.get(group.id) ?? group;
      const [after = {}] = releasesOfGroup(state, changed);
      return checkChange({ state, holdings, workload }, formers, after) ?? checkSizes(changed);
    };
  };
}

const changesInstance: Guard = (state, deployer, { id, uuid = id }) => {
  const instance = state.instances.get(String(uuid));
  if (instance === undefined) return { kind: "instance_not_found", facts: { instance: String(uuid) } };
  const workload = `instance ${instance.name}`;
  if (!ownsInstance(state, deployer, instance)) return outOfScope(deployer, `change ${workload}`);
  const holdings = holdingsOf(state, deployer);
  const checkSizes = sizeCheckOf(state, instance, workload);
  return () => {
    const changed = state.instances.get(instance.uuid) ?? instance;
    const after = fieldsOfInstance(changed);
    return (
      checkChange({ state, holdings, workload }, [fieldsOfInstance(instance)], after) ?? checkSizes(changed)
    );
  };
};

const changesTask: Guard = (state, deployer, { name }) => {
  const workload = `task ${String(name)}`;
  const task = taskNamed(state, String(name));
  if (task === undefined) return forbidden(`create ${workload}`);
  if (!isInScope(deployer.scope, "tasks", task.name)) return outOfScope(deployer, `change ${workload}`);
  const holdings = holdingsOf(state, deployer);
  const checkSizes = sizeCheckOf(state, task, workload);
  return () => {
    const changed = state.tasks.get(task.id) ?? task;
    return (
      checkChange({ state, holdings, workload }, [task.template], changed.template) ?? checkSizes(changed)
    );
  };
};

/** Returns what a one-off instance takes over from its workload. It has no disks or own volumes, and addresses of its own. */
function runnablePart({ networks }: State, fields: WorkloadFields): WorkloadFields {
  const uuidOf = (text: string) => networks.values().find(({ name }) => name === text)?.uuid ?? text;
  const nics = (fields.nics ?? []).flatMap(({ network = null, link = null, mode = null, vlan = null }) =>
    (network ?? link) === null ? [] : { network: network && uuidOf(network), link, mode, vlan },
  );
  const volumes = mountsIn(fields.volumes).mounts ?? {};
  return { ...pickFields(fields, ["image", "params", ...OPTION_NAMES]), nics, volumes };
}

/** Returns the deployer's workload whose `before_release` an instance runs, if any. */
function releasedBy(state: State, deployer: Deployer, uuid: unknown) {
  const owner = runOwnerOf(state.instances.get(String(uuid)) ?? {});
  if (owner?.kind !== "release" || !ownsRun(state, deployer, { owner })) return undefined;
  return owner.workload === "group" ? state.scalingGroups.get(owner.id) : state.instances.get(owner.id);
}

const runsBeforeRelease: Guard = (state, deployer, { uuid, name }) => {
  const holdings = holdingsOf(state, deployer);
  return () => {
    const [instance, workload] = [state.instances.get(String(uuid)), releasedBy(state, deployer, uuid)];
    if (instance === undefined || workload === undefined) return forbidden(`create instance ${String(name)}`);
    const formers = "uuid" in workload ? [fieldsOfInstance(workload)] : releasesOfGroup(state, workload);
    const owner = runOwnerOf(instance);
    return (
      checkChange(
        { state, holdings, workload: workload.name },
        formers.map((one) => runnablePart(state, one)),
        runnablePart(state, fieldsOfInstance(instance)),
      ) ??
      sizeCheckOf(state, workload, workload.name)({ ...instance, spindles: 0 }) ??
      (owner === undefined ? null : refuseMoreRuns(state, owner))
    );
  };
};

const deletesInstance: Guard = (state, deployer, { uuid }) =>
  releasedBy(state, deployer, uuid) === undefined ? forbidden("delete an instance") : null;

const addsImage: Guard = (state, deployer, { name }) => {
  const reason = whyNoNewVersion(state, deployer, String(name));
  return reason === null ? null : forbidden(`add a version of the image ${String(name)}: ${reason}`);
};

const IN_JOBS: ReadonlyMap<string, Guard> = new Map<string, Guard>([
  ["image.add", addsImage],
  ["scalinggroup.define", changesGroup()],
  ["scalinggroup.restart", changesGroup()],
  ["scalinggroup.roll_back", changesGroup({ isRollback: true })],
  ["task.define", changesTask],
  ["run.release", runsBeforeRelease],
  // A plan at level 6 has this in place of `run.release`. At level 7, its instance has no owner and is refused.
  ["instance.create", runsBeforeRelease],
  ["instance.change", changesInstance],
  ["instance.reinstall", changesInstance],
  ["instance.made", changesInstance],
  ["instance.restart", changesInstance],
  ["instance.start", changesInstance],
  ["instance.stop", changesInstance],
  ["instance.delete", deletesInstance],
  ["tags.add", () => forbidden("change tags: only an administrator can do that")],
  ["tags.remove", () => forbidden("change tags: only an administrator can do that")],
]);

/**
 * Applies a command of a deployer's job with `reduce`, or refuses it. A refusal may follow the change, so `state` must be
 * a transaction or a copy.
 */
export function reduceAsDeployer(
  state: State,
  deployer: Deployer,
  command: { readonly type: string },
  reduce: () => Outcome | undefined,
): Outcome | undefined {
  const guard = IN_JOBS.get(command.type) ?? (() => forbidden(`make this change (${command.type})`));
  const verdict = guard(state, deployer, command);
  if (verdict !== null && typeof verdict !== "function") return { ok: false, refusal: verdict };
  const outcome = reduce();
  const refusal = outcome?.ok === true && verdict !== null ? verdict() : null;
  return refusal === null ? outcome : { ok: false, refusal };
}

type Permit = (state: State, deployer: Deployer, command: AnyCommand) => boolean;

const OUTSIDE_JOBS: ReadonlyMap<string, Permit> = new Map<string, Permit>([
  ["job.submit", (_state, deployer, { by, uid }) => by === deployer.name && uid === deployer.uid],
  ["job.cancel", ({ jobs }, deployer, { id }) => jobs.get(Number(id))?.uid === deployer.uid],
  [
    "run.request",
    (state, deployer, { kind, owner }) =>
      kind === "task"
        ? ownTasks(state, deployer).some(({ id }) => id === owner)
        : ownsGroup(deployer, state.scalingGroups.get(String(owner))),
  ],
  [
    "run.stop",
    (state, deployer, { id }) => {
      const run = state.runs.get(Number(id));
      return run !== undefined && ownsRun(state, deployer, run);
    },
  ],
]);

/** Whether a deployer may submit a command outside a job. */
export function mayDeployerSubmit(state: State, deployer: Deployer, command: AnyCommand): boolean {
  return OUTSIDE_JOBS.get(command.type)?.(state, deployer, command) ?? false;
}
