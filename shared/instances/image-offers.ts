import { IMAGES_OPT_IN_FILE } from "#shared/model/images.ts";
import { addressesIn, hasUnprefixedVariables } from "#shared/model/instance-environment.ts";
import type { HostInstances, InstanceKind } from "#shared/model/instance-reports.ts";
import { findImageVersion } from "#shared/registry/queries/images.ts";
import { membersByUid, oldestMember } from "#shared/registry/queries/members.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { liveReportOf, type ClusterView } from "./cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { ociArchitectureOf } from "#shared/model/architectures.ts";
import { hasOwnNetwork } from "#shared/model/container-network.ts";
import { addressTargetOf } from "#shared/registry/queries/addresses.ts";

// An image comes from a host's settings or from the registry. As with every setting, the host's own wins.

/** Maps each image that a new instance can name exactly to its kind. */
export function availableImages(view: ClusterView): ReadonlyMap<string, InstanceKind> {
  const stored = [...view.registry.images.values()].map(
    ({ id, definition }) => [id, definition.kind] as const,
  );
  const offered = [...view.registry.members.keys()].flatMap(
    (peer) => liveReportOf(view, peer)?.instances?.systems ?? [],
  );
  return new Map([...stored, ...offered.map(({ name, kind }) => [name, kind] as const)]);
}

/** Returns the hosts whose settings define an image, by their last reports: a name must not change its meaning while they are down. */
export function hostsDefining(view: ClusterView, image: string) {
  return membersByUid(view.registry).flatMap(({ peer, name }) => {
    const offered = definitionOn(view, peer, image);
    return offered === undefined ? [] : [{ name, kind: offered.kind }];
  });
}

function definitionOn({ membership }: ClusterView, peer: MemberId, image: string) {
  return membership.view(peer).report?.instances?.systems.find((one) => one.name === image);
}

/** Resolves an image name for an instance's record: an image from the registry is pinned to its newest version. */
export function resolveImage(view: ClusterView, text: string): Pick<Instance, "system" | "kind"> | null {
  const host = oldestMember(view.registry, ({ peer }) => definitionOn(view, peer, text) !== undefined);
  const own = host && definitionOn(view, host.peer, text);
  if (own !== undefined) return { system: text, kind: own.kind };
  const stored = findImageVersion(view.registry, text);
  return stored === undefined ? null : { system: stored.id, kind: stored.definition.kind };
}

/** Like `resolveImage`, but an unknown image counts as a program, so that placement reports it for each host. */
export function pinImage(view: ClusterView, text: string): Pick<Instance, "system" | "kind"> {
  return resolveImage(view, text) ?? { system: text, kind: "process" };
}

/** Returns how a host would run an instance's image, or why it would not, as a phrase to follow the host's name. */
export function offerFor(
  registry: Readonly<RegistryState>,
  host: HostInstances | undefined,
  instance: Pick<Instance, "system" | "kind" | "env" | "nics" | "host_network" | "uses">,
): { readonly emulated?: true } | string {
  const { system: image, kind, env, uses = [] } = instance;
  const own = host?.systems.find((one) => one.name === image && one.kind === kind);
  if (own === undefined && registry.images.get(image)?.definition.kind !== kind)
    return `does not offer image ${image} (${kind})`;
  if (hasOwnNetwork(instance) && host?.forwardsPorts === undefined)
    return "cannot give a container its own network (install nftables and iproute2)";
  const hasAddresses = addressesIn(env).length > 0 || uses.some((name) => addressTargetOf(registry, name));
  if (hasAddresses && (host?.balancer ?? host?.defaultBalancer) === undefined)
    return "does not run load balancers, which an address needs (install haproxy, and allow images or set balancer_listen)";
  if (kind === "fake" || (own !== undefined && !hasUnprefixedVariables(env))) return own ?? {};
  if (host?.registryImages === undefined) {
    const what = own === undefined ? "images from the registry" : "variables without the prefix OSP_";
    return `does not allow ${what} (needs the systemd service, and \`touch ${IMAGES_OPT_IN_FILE}\` as root)`;
  }
  return (
    own ??
    host.registryImages.find((one) => one.kind === kind) ??
    `cannot run images of the kind ${kind} (the agent's log has the reason)`
  );
}

/** Returns a host's CPU architecture as container images name it, if the host has reported it. */
export function architectureOf({ membership }: ClusterView, peer: MemberId): string | undefined {
  const reported = membership.view(peer).report?.facts.static.cpu.architecture;
  return reported ? ociArchitectureOf(reported) : undefined;
}

/** Returns why a host's CPUs cannot run an image, as a phrase to follow the host's name, or null if they can. */
export function whyWrongArchitecture(view: ClusterView, peer: MemberId, image: string): string | null {
  const needed = view.registry.images.get(image)?.definition.architecture;
  const own = needed && architectureOf(view, peer);
  return own === undefined || own === needed ? null : `is ${own}, but the image is built for ${needed}`;
}
