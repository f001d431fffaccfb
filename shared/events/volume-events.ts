import { nameOf } from "#shared/registry/queries/members.ts";
import { labelOf } from "#shared/registry/queries/volumes.ts";
import type { Volume } from "#shared/registry/records/volume.ts";
import { changedFields, type Describer, type Describers } from "./describer.ts";

/** An instance's own volumes come and go with its disks, which its own events name. */
const volumes: Describer<Volume> = {
  created: ({ name, host }, { state }) => [name && `volume ${name} was created on ${nameOf(state, host)}`],
  changed(before, after, { state }) {
    const subject = `volume ${labelOf(state, after)}`;
    if (before.host !== after.host)
      return [`${subject} moved from ${nameOf(state, before.host)} to ${nameOf(state, after.host)}`];
    const [was, is] = [before, after].map(
      ({ replica }) => replica !== undefined && replica.state !== "behind",
    );
    const replica = after.replica && `its replica on ${nameOf(state, after.replica.host)}`;
    const isNew = after.replica?.host !== before.replica?.host;
    return [
      changedFields(subject, before, after, {
        size: "size",
        grows: "grow",
        replicas: "replicas",
        backupIntervalH: "backup_interval_h",
      }),
      replica &&
        (isNew || was !== is) &&
        `${subject}: ${replica} ${isNew ? "is being built" : is ? "is in sync" : "is behind"}`,
    ];
  },
  deleted: ({ name }) => [name && `volume ${name} was deleted`],
};

export const VOLUME_EVENTS: Describers = { volumes };
