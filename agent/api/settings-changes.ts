import { isDeepStrictEqual } from "node:util";

import PQueue from "p-queue";

import type { ClusterSettings } from "#agent/ports/settings.ts";
import type { HostSettingsList, SettingsOutcome } from "#shared/contract/settings.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { CHANNELS, urlSettingOf } from "#shared/registry/queries/notification-settings.ts";
import { assignedSettings, scopesOf, type SettingChange } from "#shared/registry/queries/settings.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { ApiDeps, Queries, WriteContext } from "./ports.ts";
import type { AssignedSettings } from "#shared/model/settings.ts";
import type { RegistryState } from "#shared/registry/state.ts";

const HOSTS_AT_ONCE = 64;
const BARRIER_MS_MAX = 10_000;
/** How often a change is validated again because another one was committed first. */
const RETRIES_MAX = 8;

type Deps = Pick<ApiDeps, "commands" | "queries" | "registry"> & { readonly settings: ClusterSettings };
type Host = Pick<Member, "peer" | "name">;

/** The settings that a host would be assigned, and which of them change. */
interface Proposal {
  readonly settings: AssignedSettings;
  readonly keys: readonly string[];
}

/** Validates the changes on every host in their scope, commits them, and waits until those hosts have applied them. */
export async function changeSettings(
  deps: Deps,
  changesOf: () => readonly SettingChange[],
  { skipsUnreachable, ...context }: WriteContext & { readonly skipsUnreachable: boolean },
): Promise<SettingsOutcome> {
  const { registry, commands } = deps;
  for (let retries = 0; ; retries += 1) {
    await registry.readBarrier({ timeoutMs: BARRIER_MS_MAX });
    const changes = changesOf();
    const expect = { topic: "settings", id: "", version: registry.state.topicVersions.settings } as const;
    const { members, unreachable } = await validateChanges(deps, changes, skipsUnreachable);
    try {
      const { index, result } = await commands.submit(
        { type: "settings.change", changes: [...changes] },
        { expect, ...context },
      );
      const after = await describeHosts(deps, members, index);
      const keys = new Set(changes.map(({ key }) => key));
      const hosts = after.hosts.map((host) => ({
        ...host,
        settings: host.settings.filter(({ key }) => keys.has(key)),
      }));
      return { ...result.value, hosts, unreachable: [...unreachable, ...after.unreachable] };
    } catch (error) {
      const isOvertaken = isKind(error, "precondition_failed") && context.expect === undefined;
      if (!isOvertaken || context.key !== undefined || retries === RETRIES_MAX) throw error;
    }
  }
}

export async function describeHosts(
  deps: Deps,
  hosts: readonly Host[],
  index = 0,
): Promise<HostSettingsList> {
  const { responses, unreachable } = await queryHosts(deps, hosts, ({ peer }) =>
    deps.settings.describe(peer, index),
  );
  return { hosts: responses.map(({ host, response }) => ({ ...response, host: host.name })), unreachable };
}

function validateChanges(deps: Deps, changes: readonly SettingChange[], skipsUnreachable: boolean) {
  const { state } = deps.registry;
  const proposalFor = (member: Member): Proposal => ({
    settings: assignedSettings(state, member, changes),
    keys: scopesOf(state, member).flatMap(({ scope }) =>
      changes.flatMap((one) => (one.scope === scope ? one.key : [])),
    ),
  });
  return validateOnHosts(deps, proposalFor, skipsUnreachable);
}

/** Validates on each host the settings in which two states of the registry differ for it. */
export async function validateSettingsIn(
  deps: Deps,
  { before, after }: Readonly<Record<"before" | "after", Readonly<RegistryState>>>,
  skipsUnreachable: boolean,
): Promise<void> {
  const proposalFor = (member: Member): Proposal => {
    const former = assignedSettings(before, before.members.get(member.peer) ?? member);
    const settings = assignedSettings(after, after.members.get(member.peer) ?? member);
    const keys = Object.keys({ ...former, ...settings }).filter(
      (key) => !isDeepStrictEqual(former[key]?.value, settings[key]?.value),
    );
    return { settings, keys };
  };
  await validateOnHosts(deps, proposalFor, skipsUnreachable);
}

/** Returns the members that accept their proposals. Throws `change_refused` with each distinct problem and its hosts. */
async function validateOnHosts(
  deps: Deps,
  proposalFor: (member: Member) => Proposal,
  skipsUnreachable: boolean,
) {
  const affected = membersByUid(deps.registry.state)
    .filter(({ status }) => status === "active")
    .map((member) => ({ peer: member.peer, name: member.name, ...proposalFor(member) }))
    .filter(({ keys }) => keys.length > 0);
  for (const proposal of affected) requireUsableChannels(deps.registry.state, proposal);
  const { responses, unreachable } = await queryHosts(deps, affected, ({ peer, settings, keys }) =>
    deps.settings.validate(peer, settings, keys),
  );
  const byProblem = Map.groupBy(
    responses.filter(({ response }) => response.length > 0),
    ({ response }) => response.join("; "),
  );
  const reasons = [...byProblem].map(
    ([problem, all]) => `on ${formatNameList(all.map(({ host }) => host.name))}, ${problem}`,
  );
  if (unreachable.length > 0 && !skipsUnreachable)
    reasons.push(
      `${formatNameList(unreachable)} cannot be reached to validate the change; to commit it anyway, repeat with --skip-unreachable (API: skip_unreachable)`,
    );
  if (reasons.length > 0)
    throw new AppError("change_refused", { what: "change the settings", reason: reasons.join("; ") });
  return { members: responses.map(({ host }) => host), unreachable };
}

/** Any host may become the sender, so skipping an older one would leave the cluster silent. */
function requireUsableChannels(state: Readonly<RegistryState>, { settings, keys }: Proposal): void {
  for (const field of CHANNELS.map(urlSettingOf).filter((key) => keys.includes(key))) {
    const name = settings[field]?.value;
    if (typeof name !== "string") continue;
    if (state.secrets.has(name)) continue;
    const rule = `names no secret; store the URL with \`muster secrets set ${name}\``;
    throw new AppError("bad_request", { field, rule });
  }
}

async function queryHosts<H extends Host, T>(
  { queries }: Deps,
  hosts: readonly H[],
  query: (host: H) => Promise<T>,
) {
  const all = await new PQueue({ concurrency: HOSTS_AT_ONCE }).addAll(
    hosts.map((host) => async () => ({
      host,
      response: isDown(queries, host) ? null : await query(host).catch(() => null),
    })),
  );
  return {
    responses: all.flatMap(({ host, response }) => (response === null ? [] : [{ host, response }])),
    unreachable: all.flatMap(({ host, response }) => (response === null ? host.name : [])),
  };
}

export function isDown({ membership }: Queries, { peer }: Host): boolean {
  return ["dead", "left"].includes(membership.view(peer).liveness);
}
