import type { MutationGroup } from "./mutation.ts";

export const PERMISSIONS: MutationGroup = {
  area: "permissions",
  tests: [
    "test/unit/agent/privileged",
    "test/contract/server/operator-role.test.ts",
    "test/contract/server/secret-masking.test.ts",
    "test/contract/server/deployer-routes.test.ts",
    "test/contract/native/deployer-limits.test.ts",
    "test/contract/native/scaling-group-logs.test.ts",
  ],
  mutations: [
    {
      name: "a deployer reads the kept output of any group",
      edits: [{ file: "agent/api/native/logs.ts", find: "reach.hasOwner(owner)", put: "owner" }],
    },
    {
      name: "a group's log finds kept output by the group's name, which may have been reused",
      edits: [
        {
          file: "shared/model/kept-output.ts",
          find: "owner.id === query.owner",
          put: 'owner.name === "web"',
        },
        {
          file: "shared/registry/queries/kept-outputs.ts",
          find: "hasSeenOwner && !ownerExists(state, owner)",
          put: "false",
        },
      ],
    },
    {
      name: "operators see database passwords",
      edits: [
        { file: "agent/api/native/database-view.ts", find: '?.role === "admin"', put: '?.role !== "viewer"' },
      ],
    },
    {
      name: "operators see secret options and parameters",
      edits: [
        { file: "agent/api/http/caller-context.ts", find: '?.role === "admin"', put: '?.role !== "viewer"' },
      ],
    },
    {
      name: "operators may restore a database",
      edits: [
        {
          file: "agent/api/native/database-list-and-backups.ts",
          find: '"POST /databases/:node/restore", WRITE',
          put: '"POST /databases/:node/restore", OPERATE',
        },
      ],
    },
    {
      name: "operators may reinstall an instance",
      edits: [
        {
          file: "agent/api/dialects/ganeti/instance-operations.ts",
          find: '"POST /2/instances/:instance/reinstall", WRITE',
          put: '"POST /2/instances/:instance/reinstall", OPERATE',
        },
      ],
    },
    {
      name: "viewers may delete a database",
      edits: [
        {
          file: "agent/api/native/database-replica-sets.ts",
          find: '"DELETE /databases/sets/:set", WRITE',
          put: '"DELETE /databases/sets/:set", READ_SET',
        },
      ],
    },
    {
      name: "the log accepts an operator's change of a user",
      edits: [
        {
          file: "shared/registry/operator-commands.ts",
          find: "  tags: ",
          put: '  user: "update",\n  tags: ',
        },
      ],
    },
    {
      name: "deployers may read what viewers read",
      edits: [
        {
          file: "agent/api/http/access-control.ts",
          find: "  read: READERS,",
          put: '  read: [...READERS, "deployer"],',
        },
      ],
    },
    {
      name: "a deployer's job is checked only when it is planned",
      edits: [
        {
          file: "shared/registry/reducers/job-step-execution.ts",
          find: "isAuthorized ? deployerOf(user) : null",
          put: "null",
        },
      ],
    },
    {
      name: "workload units lose NoNewPrivileges",
      edits: [
        {
          file: "agent/privileged/systemd-units.ts",
          find: "...PROGRAM_PROPERTIES,",
          put: '...PROGRAM_PROPERTIES.filter((one) => one !== "NoNewPrivileges=yes"),',
        },
      ],
    },
    {
      name: "the unit that pins directories loses NoNewPrivileges",
      edits: [{ file: "agent/privileged/systemd-units.ts", find: '["NoNewPrivileges=yes", ', put: "[" }],
    },
    {
      name: "containers share the host's user namespace",
      edits: [
        {
          file: "agent/privileged/container-config.ts",
          find: '["user", "pid",',
          put: '["pid",',
        },
      ],
    },
    {
      name: "workloads can read the agent's settings",
      edits: [
        { file: "agent/privileged/systemd-units.ts", find: '"InaccessiblePaths=-/etc/muster",', put: "" },
      ],
    },
    {
      name: "sandboxes have network access",
      edits: [
        {
          file: "agent/privileged/systemd-units.ts",
          find: '? ["PrivateNetwork=yes"] :',
          put: "? [] :",
        },
      ],
    },
    {
      name: "the root helper accepts another instance's volume",
      edits: [
        { file: "agent/privileged/lvm-volumes.ts", find: " && unit === `instance-${instance}`", put: "" },
      ],
    },
    {
      name: "the root helper accepts a foreign volume next to the instance's own",
      edits: [
        {
          file: "agent/privileged/request-validation.ts",
          find: "volumes.every(",
          put: "volumes.slice(0, 1).every(",
        },
      ],
    },
    {
      name: "the root helper matches a volume's instance by prefix",
      edits: [
        {
          file: "agent/privileged/lvm-volumes.ts",
          find: "unit === `instance-${instance}`",
          put: "unit.startsWith(`instance-${instance}`)",
        },
      ],
    },
    {
      name: "the root helper takes /srv/cache2 to be inside /srv/cache",
      edits: [
        {
          file: "agent/privileged/request-validation.ts",
          find: ".startsWith(`${path}/`)",
          put: ".startsWith(path)",
        },
      ],
    },
    {
      name: "the root helper matches a container disk's directory by prefix",
      edits: [
        {
          file: "agent/privileged/request-validation.ts",
          find: "path === dirname(disk)",
          put: "disk.startsWith(path)",
        },
      ],
    },
    {
      name: "the root helper checks only one of a container's disks",
      edits: [
        {
          file: "agent/privileged/request-validation.ts",
          find: "disks.every(isOwn)",
          put: "disks.some(isOwn)",
        },
      ],
    },
  ],
};
