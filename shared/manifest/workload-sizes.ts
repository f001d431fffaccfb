import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { InstanceSpec } from "#shared/contract/manifest-fields.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { withSecretFiles, type ContainerFiles } from "#shared/model/container-mounts.ts";
import { whyTooLarge, whyUnfitForVm, type Variables } from "#shared/model/instance-environment.ts";
import { INSTANCE_KINDS, type InstanceKind } from "#shared/model/instance-reports.ts";
import { PROFILE_SPEC_CHARS_MAX } from "#shared/registry/limits.ts";
import { checkFreeFormSize } from "#shared/registry/reducers/profile-and-policy.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { invalid } from "./draft.ts";
import { isSame, type Values } from "./section.ts";
import { withoutEncrypted } from "#shared/model/workload-values.ts";

type Workload = Readonly<Pick<InstanceSpec, "env" | "files">>;

/** More than a secret's ciphertext has besides the value: the key's ID, a nonce and a tag. */
const CIPHERTEXT_HEADER_CHARS_MAX = 128;

/** Throws if no host could start a workload with these variables. Those that it had `before` are accepted. */
export function requireVariablesFit(
  registry: Readonly<RegistryState>,
  path: DocumentPath,
  kind: InstanceKind,
  workload: Workload,
  before: Workload | null,
): void {
  const env = environmentOf(workload);
  if (before !== null && isSame(env, environmentOf(before))) return;
  const rule =
    (INSTANCE_KINDS[kind].isVm ? whyUnfitForVm(Object.keys(env)) : null) ??
    whyTooLarge(smallestValuesOf(registry, withoutEncrypted({ env }).env), []);
  if (rule !== null) throw invalid([...path, "env"], rule);
}

/** Throws if the registry would refuse a scaling group's template or its free-form maps for their size. */
export function requireStorable(path: DocumentPath, template: object, maps: Values): void {
  const tooLarge =
    checkFreeFormSize({ "the template of the instances": template }, PROFILE_SPEC_CHARS_MAX) ??
    checkFreeFormSize(maps);
  if (tooLarge !== null) throw invalid(path, AppError.of(tooLarge.refusal).message);
}

/** A file that is a string names a local path, which the rule of `files` refuses. */
function environmentOf({ env, files = {} }: Workload) {
  const contents = Object.entries(files).filter(([, file]) => typeof file !== "string");
  return withSecretFiles({ env, files: Object.fromEntries(contents) as ContainerFiles });
}

/** Stands in for the values that a host resolves. A ciphertext is the base64 of a value's encrypted base64. */
function smallestValuesOf(
  { secrets }: Readonly<RegistryState>,
  env: ReturnType<typeof environmentOf>,
): Variables {
  const base64Chars = (secret: string): number =>
    Math.max(0, ((secrets.get(secret)?.ciphertext.length ?? 0) - CIPHERTEXT_HEADER_CHARS_MAX) * 0.75);
  return Object.entries(env).map(([name, value]) => {
    if (typeof value === "string") return [name, value];
    if ("secret_file" in value) return [name, "x".repeat(base64Chars(value.secret_file))];
    return [name, "secret" in value ? "x".repeat(base64Chars(value.secret) * 0.75) : ""];
  });
}
