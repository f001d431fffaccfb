import type { FastifyRequest } from "fastify";

import type { Principal } from "#agent/api/ports.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { OutputOwner } from "#shared/model/kept-output.ts";
import { isInScope } from "#shared/model/user-roles.ts";
import {
  deployerOf,
  outOfScope,
  ownsAllNamed,
  ownsGroup,
  ownsInstance,
  type Deployer,
} from "#shared/registry/deployers/own-objects.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Job } from "#shared/registry/records/job.ts";
import type { ScalingGroup } from "#shared/registry/records/scaling-group.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** The objects that a route may show to its caller, or change for it: a deployer's own, and all for other roles. */
export interface Reach {
  readonly deployer: Deployer | null;
  readonly hasGroup: (group: ScalingGroup) => boolean;
  readonly hasInstance: (instance: Instance) => boolean;
  readonly hasTask: (name: string) => boolean;
  /** For the name of a scaling group or a standalone instance, whose kind is not known. */
  readonly hasWorkload: (name: string) => boolean;
  /** For the kept output of a removed instance. The owner must still exist, since its name may have been reused. */
  readonly hasOwner: (owner: OutputOwner) => boolean;
  readonly hasJob: (job: Job) => boolean;
  /**
   * Throws `forbidden` for a deployer. Call it for an object that is missing or out of reach alike, so that the response
   * does not reveal which objects exist.
   *
   * @param what Such as `scaling group web`.
   */
  readonly refuseDeployer: (what: string) => void;
}

export function deployerOfCaller(by: Principal | null): Deployer | null {
  return by === null ? null : deployerOf({ ...by, uid: by.login?.uid ?? -1 });
}

export function reachOf(
  { principal }: Pick<FastifyRequest, "principal">,
  state: Readonly<RegistryState>,
): Reach {
  const deployer = deployerOfCaller(principal);
  return {
    deployer,
    hasGroup: (group) => deployer === null || ownsGroup(deployer, group),
    hasInstance: (instance) => deployer === null || ownsInstance(state, deployer, instance),
    hasTask: (name) => deployer === null || isInScope(deployer.scope, "tasks", name),
    hasWorkload: (name) => deployer === null || ownsAllNamed(state, deployer, name),
    hasOwner: (owner) => deployer === null || ownsOutput(state, deployer, owner),
    hasJob: ({ uid }) => deployer === null || uid === deployer.uid,
    refuseDeployer(what) {
      if (deployer !== null) throw AppError.of(outOfScope(deployer, `access ${what}`));
    },
  };
}

function ownsOutput(state: Readonly<RegistryState>, deployer: Deployer, { kind, id }: OutputOwner): boolean {
  if (kind === "group") return ownsGroup(deployer, state.scalingGroups.get(id));
  if (kind === "task") return isInScope(deployer.scope, "tasks", state.tasks.get(id)?.name ?? "");
  const instance = state.instances.get(id);
  return instance !== undefined && ownsInstance(state, deployer, instance);
}

/** Whether the caller can stop the cluster anyway, so that limits against abuse need not apply to it. */
export function isTrusted({ principal }: FastifyRequest): boolean {
  return principal?.role === "admin" || principal?.role === "operator";
}
