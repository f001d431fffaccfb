import type { ImageList } from "#shared/contract/images-and-secrets.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { useQuery, type QueryResult } from "#web/data/query-hooks.ts";

import {
  Field,
  LinesField,
  assignmentsOf,
  numberOrNone,
  SelectField,
  type FormValues,
} from "./form-fields.tsx";

// The form fields that instances and scaling groups share.

export const KIND_NAMES: Readonly<Record<string, string>> = {
  process: "program",
  container: "container",
  vm: "VM",
};

export interface ImageChoice {
  /** `NAME+VERSION`, or the name of an image that hosts define in their own settings. */
  readonly id: string;
  readonly label: string;
}

export function useImages(): QueryResult<ImageList> {
  return useQuery(nativeRequest("GET /images"), ["images", "instances", "members"]);
}

/** Lists the images by name, each with its newest version first. */
export function imageChoicesOf(list: ImageList | null): readonly ImageChoice[] {
  const { images = [], host_images: ofHosts = [] } = list ?? {};
  const versions = images.toSorted((a, b) => a.name.localeCompare(b.name) || b.version - a.version);
  return [...versions, ...ofHosts.map(({ name, kind }) => ({ id: name, kind }))].map(({ id, kind }) => ({
    id,
    label: `${imageLabel(id)} (${KIND_NAMES[kind] ?? kind})`,
  }));
}

/** Returns an image's name without its version. */
export function imageNameOf(id: string | null): string | undefined {
  return id?.split("+")[0];
}

export function imageLabel(id: string): string {
  return id.replace(/\+(\d+)$/, ", version $1");
}

export function ImageField({ choices }: { readonly choices: readonly ImageChoice[] }) {
  if (choices.length === 0)
    return <p class="note warn">There are no images yet. Add one on the Instances page first.</p>;
  return (
    <SelectField label="Image" name="image">
      {choices.map(({ id, label }) => (
        <option key={id} value={id}>
          {label}
        </option>
      ))}
    </SelectField>
  );
}

/** `placeholder` says what an empty field means. */
export function ResourceFields({ placeholder }: { readonly placeholder: string }) {
  return (
    <>
      <div class="pair">
        <Field
          label="Memory"
          name="memory"
          required={false}
          placeholder={placeholder}
          hint="Such as 512M or 2G."
        />
        <Field
          label="vCPUs"
          name="vcpus"
          type="number"
          min={0}
          step={0.01}
          required={false}
          placeholder={placeholder}
        />
      </div>
      <LinesField
        label="Environment variables"
        name="env"
        isAssignments
        placeholder="NAME=VALUE"
        hint="One per line."
      />
    </>
  );
}

/** Reads `ImageField` and `ResourceFields`. The variables are added to `formerEnv`. */
export function workloadOf(values: FormValues, formerEnv: object = {}) {
  const variables = assignmentsOf(values("env"));
  return {
    image: values("image") || undefined,
    memory: values("memory") || undefined,
    vcpus: numberOrNone(values("vcpus")),
    env: Object.keys(variables).length === 0 ? undefined : { ...formerEnv, ...variables },
  };
}
