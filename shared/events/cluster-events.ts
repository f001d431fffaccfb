import { AppError } from "#shared/errors/app-error.ts";
import { jobTitle } from "#shared/jobs/job-titles.ts";
import { withHostNames } from "#shared/registry/queries/members.ts";
import { CLUSTER_SCOPE, describeScope } from "#shared/registry/queries/settings.ts";
import type { ClusterInfo } from "#shared/registry/records/cluster.ts";
import type { HostGroup } from "#shared/registry/records/host-group.ts";
import type { Network } from "#shared/registry/records/network.ts";
import { hasEnded, type Job } from "#shared/registry/records/job.ts";
import type { Member } from "#shared/registry/records/member.ts";
import {
  because,
  changedFields,
  differs,
  namedObject,
  renamed,
  type Describer,
  type Describers,
  type EntryView,
  type Sentences,
} from "./describer.ts";

const members: Describer<Member> = {
  created: ({ name, status }) => [status === "active" && `host ${name} joined the cluster`],
  changed(before, after, { state }) {
    const subject = `host ${after.name}`;
    const service = { drained: "is drained", offline: "was marked offline", none: "is in service again" };
    const group = state.groups.get(after.group ?? "")?.name;
    return [
      renamed("host", before, after),
      before.status !== after.status && after.status === "active" && `${subject} joined the cluster`,
      before.failedAt === null && after.failedAt !== null && `${subject} has failed`,
      before.failedAt !== null && after.failedAt === null && `${subject} is back`,
      before.outOfService !== after.outOfService && `${subject} ${service[after.outOfService ?? "none"]}`,
      before.addr !== after.addr && `${subject} now has the address ${after.addr}`,
      before.software_version !== after.software_version &&
        `${subject} now runs muster ${after.software_version}`,
      before.group !== after.group &&
        `${subject} ${group === undefined ? "left its host group" : `moved to the host group ${group}`}`,
      changedFields(subject, before, after, {
        tags: "tags",
        candidacy: "candidacy",
        rack_id: "rack",
        hostParameters: "parameters",
      }),
    ];
  },
  deleted: ({ name, status }) => [
    `host ${name} ${status === "active" ? "was removed" : "did not finish joining"}`,
  ],
};

function describeJob(job: Job, { state }: EntryView): Sentences {
  const { id, status, by, ops, dryRun } = job;
  const title = jobTitle(state, job);
  const error = ops.find((op) => op.error !== null)?.error;
  if (dryRun) return [];
  if (!hasEnded(job)) return [`job ${id} was started by ${by}: ${title}`];
  if (status !== "error")
    return [`job ${id} ${status === "success" ? "succeeded" : "was canceled"}: ${title}`];
  return [because(`job ${id} failed: ${title}`, error && withHostNames(state, AppError.of(error).message))];
}

const jobs: Describer<Job> = {
  created: describeJob,
  changed: (before, after, entry) => (hasEnded(after) && !hasEnded(before) ? describeJob(after, entry) : []),
};

export const CLUSTER_EVENTS: Describers = {
  members,
  jobs,
  groups: namedObject<HostGroup>("host group", {
    allocPolicy: "alloc_policy",
    tags: "tags",
    instancePolicy: "policy",
    hostParameters: "parameters",
  }),
  networks: namedObject<Network>("network", {
    gateway: "gateway",
    gateway6: "gateway",
    subnet6: "subnet",
    macPrefix: "MAC prefix",
    reserved: "reserved addresses",
    links: "connections",
    tags: "tags",
  }),
  receivers: namedObject("receiver"),
  users: {
    created: ({ name, role }) => [`user ${name} was created with the role ${role}`],
    changed: (before, after) => [
      before.role !== after.role && `user ${after.name} now has the role ${after.role}`,
      before.verifier.salt !== after.verifier.salt && `user ${after.name} has a new password`,
      changedFields(`user ${after.name}`, before, after, {
        displayName: "display name",
        deploys: "what it deploys",
      }),
    ],
    deleted: ({ name }) => [`user ${name} was deleted`],
  },
  // Tokens without a note stand for the logins of OpenStack clients.
  loginTokens: {
    created: ({ user, note }) => [note !== undefined && `user ${user} has a new token`],
    deleted: ({ user, note, expiresAt }, { state }) => [
      note !== undefined && expiresAt > state.at && `a token of user ${user} was revoked`,
    ],
  },
  tokens: { created: ({ createdBy }) => [`a join token was created by ${createdBy}`] },
  settingsRevisions: {
    created: ({ changes, by }, { state }) =>
      changes.map(({ scope, key, to }) => {
        const where =
          scope === CLUSTER_SCOPE ? "" : ` for ${describeScope(state, scope) ?? "a removed host or group"}`;
        return `setting ${key} was ${to === null ? "unset" : "set"}${where} by ${by}`;
      }),
  },
  images: {
    created: ({ id, by }) => [`image ${id} was added by ${by}`],
    deleted: ({ id }) => [`image ${id} was removed`],
  },
  secrets: {
    created: ({ name, by }) => [`secret ${name} was set by ${by}`],
    // A new key changes the ciphertext, but not this time.
    changed: (before, { name, by, changedAt }) => [
      before.changedAt !== changedAt && `secret ${name} was changed by ${by}`,
    ],
    deleted: ({ name }) => [`secret ${name} was deleted`],
  },
  siteCertificates: {
    changed: (before, { name, issued, failure }) => [
      issued !== undefined &&
        issued.obtainedAt !== before.issued?.obtainedAt &&
        `site ${name} has a new certificate`,
      failure !== undefined &&
        failure.at !== before.failure?.at &&
        because(`site ${name} got no certificate`, failure.reason),
    ],
  },
  serviceClusters: {
    changed: (before, { name, disabled }) => [
      before.disabled !== disabled && `service group ${name} was ${disabled ? "disabled" : "enabled"}`,
    ],
  },
};

export function describeClusterChange(before: ClusterInfo | null, after: ClusterInfo | null): Sentences {
  if (after === null || after === before) return [];
  if (before === null) return [`cluster ${after.name} was created`];
  return [
    renamed("cluster", before, after),
    differs(before.authority?.certificate, after.authority?.certificate) &&
      "the cluster has a new certificate authority",
    before.nextAuthority === undefined &&
      after.nextAuthority !== undefined &&
      "a renewal of the CA has begun",
    before.nextAuthority !== undefined &&
      after.nextAuthority === undefined &&
      before.nextAuthority.certificate !== after.authority?.certificate &&
      "the renewal of the CA was canceled",
    before.formerAuthority !== undefined &&
      after.formerAuthority === undefined &&
      "the former CA is no longer trusted",
    changedFields("the cluster", before, after, {
      settings: "settings",
      policy: "policy",
      instancePolicy: "instance policy",
      hostParameters: "host parameters",
      tags: "tags",
      license: "license",
      dnsSuffixes: "DNS suffixes",
      trustedCa: "trusted CA",
      passwordMinLength: "password rules",
    }),
  ];
}
