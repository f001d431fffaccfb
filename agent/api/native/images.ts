import type { FastifyContextConfig } from "fastify";

import { canSeeSecrets, writeContext } from "#agent/api/http/caller-context.ts";
import type { Queries } from "#agent/api/ports.ts";
import type { ImageFiles } from "#agent/ports/images.ts";
import {
  PROBE_OFFSET,
  toUsage,
  usersOf,
  type Image,
  type ImageList,
} from "#shared/contract/images-and-secrets.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { liveReportOf } from "#shared/instances/cluster-view.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { imageAddition, maskedDefinition } from "#shared/manifest/sections/images.ts";
import { filesOf, imageId, type ImageDefinition } from "#shared/model/images.ts";
import { findReferences, imagesOfBackups } from "#shared/instances/image-and-secret-references.ts";
import { allImageVersions } from "#shared/registry/queries/images.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

import { listStoredBackups } from "./backup-lookup.ts";
import { DeployerUploads } from "./deployer-image-space.ts";
import { ADMIN_READ, defineRoutes, orDeployer, READ_CLUSTER, WRITE } from "./route-access.ts";
import { architectureOf } from "#shared/instances/image-offers.ts";
import { SCALING_GROUPS_TOPIC } from "#shared/registry/tables.ts";
import { reachOf } from "#agent/api/http/caller-reach.ts";
import { closedToDeployers } from "#agent/api/http/access-control.ts";
import { ownImageFilter } from "#shared/registry/deployers/own-images.ts";
import type { Deployer } from "#shared/registry/deployers/own-objects.ts";
import type { ImageVersion } from "#shared/registry/records/image.ts";

const READ_IMAGES: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: {
    topics: ["images", "instances", SCALING_GROUPS_TOPIC, "profiles", "tasks", "jobs"],
    hasLiveData: true,
  },
};
const FILE_PATH = { pathParams: { checksum: "The file's SHA-256, in hex." } };

/** Routes for the images in the registry, and for their files. */
export const imageRoutes = defineRoutes(
  "Images and secrets",
  (route, { commands, queries, imageFiles, instanceBackups, clock }, app) => {
    const uploads = app.routeState(() => new DeployerUploads({ queries, imageFiles, clock }));

    route("GET /images", orDeployer(READ_IMAGES))
      .describe("listImages", "List the images in the registry and in the hosts' settings")
      .handle(async (request) => {
        const { deployer } = reachOf(request, queries.registry);
        const hosts = describeHosts(queries);
        if (deployer !== null) return { ...hosts, host_images: [], images: ownImages(queries, deployer) };
        return { ...hosts, images: listImages(queries, canSeeSecrets(request)) };
      });

    route("POST /images", WRITE)
      .describe("addImage", "Add a version of an image, unless the newest is the same")
      .about("Upload each file first, and name it by its `checksum`; or give its `url` and `checksum`.")
      .handle(async (request) => {
        const { name, ...spec } = request.body;
        const command = imageAddition(queries, ["image"], name, spec);
        await requireFiles(imageFiles, [command.definition]);
        await commands.submit(command, writeContext(request, { topic: "images", id: "" }));
        const id = imageId(name, command.version);
        const added = listImages(queries, true).find((one) => one.id === id);
        if (added === undefined) throw new AppError("not_found", { what: `the image ${id}` });
        return added;
      });

    route("DELETE /images/:image", WRITE)
      .describe("removeImage", "Remove all versions of an image, or one")
      .with({ pathParams: { image: "`NAME` or `NAME+VERSION`." } })
      .handle(async (request) => {
        const { image } = request.params;
        const { backups = [] } = request.query.unused
          ? await listStoredBackups(queries, instanceBackups)
          : {};
        const backedUp = imagesOfBackups(queries.registry, backups);
        const versions = listImages(queries, false).filter(({ id, name }) => [id, name].includes(image));
        if (versions.length === 0) throw new AppError("not_found", { what: `the image ${image}` });
        const chosen = request.query.unused
          ? versions.slice(0, -1).filter((one) => usersOf(one).length === 0 && !backedUp.has(one.id))
          : versions;
        const ids = chosen.map(({ id }) => id);
        await commands.submit(
          { type: "image.remove", ids },
          writeContext(request, { topic: "images", id: "" }),
        );
        return { removed: ids };
      });

    route("PUT /image-files/:checksum", orDeployer(WRITE))
      .describe("uploadImageFile", "Upload the next chunk of a file", FILE_PATH)
      .about(
        "Send the chunks in order, through any agent. A file that no image names is deleted after an hour.",
      )
      .handle(async (request) => {
        const { params, body, attempt } = request;
        const { deployer } = reachOf(request, queries.registry);
        if (deployer !== null) await uploads.admit(deployer, params.checksum, body.size);
        attempt?.beforeEffect();
        return { complete: await imageFiles.write(params.checksum, body) };
      });

    route("GET /image-files/:checksum", orDeployer(ADMIN_READ))
      .describe("downloadImageFile", "Download a chunk of a file", FILE_PATH)
      .handle(async (request) => {
        const { offset = 0 } = request.query;
        if (offset !== PROBE_OFFSET && reachOf(request, queries.registry).deployer !== null)
          throw closedToDeployers();
        return imageFiles.read(request.params.checksum, offset);
      });
  },
);

/** Returns the checksums of the uploaded files that these images need and no live host has. */
export async function missingFiles(
  imageFiles: ImageFiles,
  definitions: readonly ImageDefinition[],
): Promise<string[]> {
  const missing = [];
  for (const checksum of new Set(
    definitions.flatMap(filesOf).flatMap((file) => (file.url ? [] : file.checksum)),
  ))
    if (!(await imageFiles.exists(checksum))) missing.push(checksum);
  return missing;
}

export async function requireFiles(
  imageFiles: ImageFiles,
  definitions: readonly ImageDefinition[],
): Promise<void> {
  const [checksum] = await missingFiles(imageFiles, definitions);
  const file = definitions.flatMap(filesOf).find((one) => one.checksum === checksum);
  if (file === undefined) return;
  const reason = `no host has its file ${file.name} (${file.checksum}); upload it, or give its path`;
  throw new AppError("change_refused", { what: "add the image", reason });
}

function listImages(queries: Queries, showsSecrets: boolean): Image[] {
  const references = findReferences(queries).images;
  return allImageVersions(queries.registry).map((version) => ({
    ...toImage(withTrustedDigest(version, null), showsSecrets),
    ...toUsage(references.get(version.id)),
  }));
}

/** Names no users of the images, since other workloads may be among them. */
function ownImages({ registry }: Queries, deployer: Deployer): Image[] {
  return allImageVersions(registry)
    .filter(ownImageFilter(registry, deployer))
    .map((version) => ({ ...toImage(withTrustedDigest(version, deployer.uid), false), ...toUsage() }));
}

/**
 * A pull reuses the version whose file's name has its digest. A deployer could give any content the digest of another
 * image, so only that deployer sees the digests of its versions.
 */
function withTrustedDigest(version: ImageVersion, callerUid: number | null): ImageVersion {
  const { deployer = callerUid, definition } = version;
  if (deployer === callerUid || definition.file === undefined) return version;
  const name = definition.file.name.replace(/@.*/s, "") || "image";
  return { ...version, definition: { ...definition, file: { ...definition.file, name } } };
}

function toImage({ id, name, version, definition, by, createdAt }: ImageVersion, showsSecrets: boolean) {
  return {
    id,
    name,
    version,
    by,
    ...(showsSecrets ? definition : maskedDefinition(definition)),
    created_at_ms: createdAt,
  };
}

function describeHosts(queries: Queries): Omit<ImageList, "images"> {
  const reports = membersByUid(queries.registry).flatMap(({ peer, name: host }) => {
    const report = liveReportOf(queries, peer)?.instances;
    return report === undefined ? [] : [{ peer, host, report }];
  });
  const offers = reports.flatMap(({ host, report }) =>
    report.systems.map(({ name, kind }) => ({ name, kind, host })),
  );
  const architectures = reports
    .filter(({ report }) => report.registryImages?.some(({ kind }) => kind === "container"))
    .flatMap(({ peer }) => architectureOf(queries, peer) ?? []);
  const [architecture] =
    [...Map.groupBy(architectures, String).values()].toSorted((a, b) => b.length - a.length)[0] ?? [];
  return {
    ...(architecture !== undefined && { architecture }),
    host_images: [...Map.groupBy(offers, ({ name }) => name)]
      .toSorted(([a], [b]) => byText(a, b))
      .map(([name, all]) => ({ name, kind: all[0]?.kind ?? "", hosts: all.map(({ host }) => host) })),
    refusing_hosts: reports.flatMap(({ host, report }) => (report.registryImages === undefined ? host : [])),
  };
}
