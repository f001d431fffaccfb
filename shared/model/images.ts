import { Type, type Static } from "typebox";

import { InstanceKind } from "./instance-reports.ts";

export const IMAGE_VOLUMES_MAX = 64;

/** Root creates this file to let a host run images from the registry. */
export const IMAGES_OPT_IN_FILE = "/etc/muster/allow-images";
/** Where an instance finds the files of its image. The root helper has its own copy of this path. */
export const IMAGE_MOUNT_POINT = "/run/image";
/** Size of the chunks in which image files travel. In base64, one fits into an HTTP body or a mesh frame. */
export const IMAGE_CHUNK_BYTES = 512 * 1024;
/** The space that the images of each deployer may take. */
export const DEPLOYER_IMAGES_MB_DEFAULT = 20_480;

/** Leaves space for `+VERSION` in the 64 characters of an instance's image. */
export const IMAGE_NAME = "[A-Za-z0-9](?:[A-Za-z0-9._-]{0,52}[A-Za-z0-9])?";
export const ImageName = Type.String({ pattern: `^${IMAGE_NAME}$` });
export const ImageVersionNumber = Type.Integer({ minimum: 1, maximum: 999_999_999 });
export const Sha256 = Type.String({ pattern: "^[0-9a-f]{64}$" });
export const ImageCommand = Type.Array(Type.String({ maxLength: 4096 }), {
  minItems: 1,
  maxItems: 64,
});
export const ImageUrl = Type.String({ pattern: "^https?://[^/@\\s]+/", maxLength: 4096 });
export const KernelArgs = Type.String({ pattern: "^[ -~]*$", maxLength: 1024 });

export const ImageFile = Type.Object({
  /** The file's base name. A program's file is unpacked if the name is that of a tar archive. */
  name: Type.String({ pattern: "^(?!\\.\\.?$)[^/\\u0000-\\u001f]+$", maxLength: 200 }),
  /** SHA-256 in hex. With a URL, SHA-512 is allowed too. */
  checksum: Type.String({ pattern: "^(?:[0-9a-f]{64}){1,2}$" }),
  /** Where hosts download the file. Without a URL, they copy it from each other. */
  url: Type.Optional(ImageUrl),
});
export type ImageFile = Readonly<Static<typeof ImageFile>>;

/** Docker allows 127 layers. */
export const IMAGE_BLOBS_MAX = 256;

/** The fields of a container image that is stored as its layers. Its `file` is then its OCI manifest. */
export const LAYERED_FIELDS = {
  blobs: Type.Optional(Type.Array(Sha256, { minItems: 1, maxItems: IMAGE_BLOBS_MAX })),
  architecture: Type.Optional(
    Type.String({ pattern: "^[a-z0-9]{1,16}$", description: "a CPU architecture such as amd64 or arm64" }),
  ),
  volumes: Type.Optional(
    Type.Array(Type.String({ maxLength: 512 }), {
      maxItems: IMAGE_VOLUMES_MAX,
      description: "The paths of its VOLUMEs.",
    }),
  ),
};

export const ImageDefinition = Type.Object({
  kind: InstanceKind,
  command: Type.Optional(ImageCommand),
  /** A program's files, a container's root file system, or a VM's first disk. */
  file: Type.Optional(ImageFile),
  kernel: Type.Optional(ImageFile),
  initrd: Type.Optional(ImageFile),
  kernel_args: Type.Optional(KernelArgs),
  ...LAYERED_FIELDS,
});
export type ImageDefinition = Readonly<Static<typeof ImageDefinition>>;

export const IMAGE_FILE_FIELDS = ["file", "kernel", "initrd"] as const;

export function filesOf(definition: ImageDefinition): readonly ImageFile[] {
  const { file, blobs = [] } = definition;
  const parts = blobs.map((checksum) => ({ name: file?.name ?? checksum, checksum }));
  return [...IMAGE_FILE_FIELDS.flatMap((field) => definition[field] ?? []), ...parts];
}

/** The start of a container image's source: those of containers-transports(5) that are not a single file. */
export const IMAGE_REFERENCE = /^(?:docker:\/\/|oci:|docker-daemon:|containers-storage:)/;

/** Keeps the images that `image: docker://…` adds from becoming versions of a user's own. */
const PULLED_PREFIX = "oci.";
const REPOSITORY_CHARS_MAX = 50;

/** Names an image after its repository, as `oci.nginx` for `docker://docker.io/library/nginx:1.27`. */
export function pulledImageName(reference: string): string {
  const repository = (reference.replace(IMAGE_REFERENCE, "").split("/").at(-1) ?? "").replace(/[:@].*/s, "");
  const words = repository.slice(0, REPOSITORY_CHARS_MAX).match(/[A-Za-z0-9]+/g) ?? ["image"];
  return `${PULLED_PREFIX}${words.join("-")}`;
}

/** Leaves space in an image's name for the uid of a deployer. */
const SHARED_NAME_CHARS_MAX = 42;

/** Names a deployer's own versions of a pulled image that other workloads use too, as `oci.nginx.u7`. */
export function deployerImageName(pulledName: string, uid: number | ""): string {
  return `${pulledName.slice(0, SHARED_NAME_CHARS_MAX)}.u${uid}`;
}

/** Whether an image's name is one of those that a pull from this source gets. */
export function isPulledFrom(name: string, reference: string): boolean {
  const usual = pulledImageName(reference);
  return name === usual || name.replace(/\d+$/, "") === deployerImageName(usual, "");
}

/** Names one version of an image, in Ganeti's notation for the variants of an OS. */
export const imageId = (name: string, version: number): string => `${name}+${version}`;

export const isArchive = ({ name }: Pick<ImageFile, "name">): boolean =>
  /\.(?:tar(?:\.(?:gz|xz|bz2|zst))?|tgz)$/i.test(name);

export const ImageChunk = Type.Object({
  size: Type.Integer({ minimum: 0, description: "The size of the whole file, in bytes." }),
  offset: Type.Integer({ minimum: 0 }),
  data: Type.String({
    maxLength: Math.ceil(IMAGE_CHUNK_BYTES / 3) * 4,
    description: "Up to 512 KiB, in base64.",
  }),
});
