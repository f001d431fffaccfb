import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { databasesIn, secretsIn } from "#shared/model/instance-environment.ts";
import { findImageVersion } from "#shared/registry/queries/images.ts";
import { invalid } from "./draft.ts";
import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { isDatabaseName } from "#shared/registry/queries/databases.ts";

/** Throws unless every secret and database that the variables and files name exists, or is about to be created. */
export function requireReferences(
  { registry }: ClusterView,
  path: DocumentPath,
  { env = {}, files = {} }: Pick<InstanceSpec, "env" | "files">,
  newDatabases: ReadonlySet<string> = new Set(),
): void {
  const references = [
    ...Object.entries(env).map(([name, value]) => [[...path, "env", name], value] as const),
    ...Object.entries(files).flatMap(([name, file]) =>
      typeof file === "object" && "secret" in file ? [[[...path, "files", name], file] as const] : [],
    ),
  ];
  for (const [at, value] of references) {
    const [secret] = secretsIn({ value });
    const [database] = databasesIn({ value });
    if (secret !== undefined && !registry.secrets.has(secret))
      throw invalid(at, `the secret ${secret} does not exist; run \`muster secrets set ${secret}\``);
    if (database === undefined || newDatabases.has(database)) continue;
    if (!isDatabaseName(registry, database)) throw invalid(at, `the database ${database} does not exist`);
  }
}

/** Drops the version of an image if it is the newest, so that an exported workload follows later releases. */
export function shortImageName({ registry }: ClusterView, image: string): string {
  const name = registry.images.get(image)?.name;
  return name !== undefined && findImageVersion(registry, name)?.id === image ? name : image;
}
