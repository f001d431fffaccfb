import { Type, type Static } from "typebox";

import { InstanceKind } from "./instance-reports.ts";

/** Root creates this file to let a host run images from the registry. */
export const IMAGES_OPT_IN_FILE = "/etc/muster/allow-images";
/** Where an instance finds the files of its image. The root helper has its own copy of this path. */
export const IMAGE_MOUNT_POINT = "/run/image";
/** Size of the chunks in which image files travel. In base64, one fits into an HTTP body or a mesh frame. */
export const IMAGE_CHUNK_BYTES = 512 * 1024;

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

export const ImageDefinition = Type.Object({
  kind: InstanceKind,
  command: Type.Optional(ImageCommand),
  /** A program's files, a container's root file system, or a VM's first disk. */
  file: Type.Optional(ImageFile),
  kernel: Type.Optional(ImageFile),
  initrd: Type.Optional(ImageFile),
  kernel_args: Type.Optional(KernelArgs),
});
export type ImageDefinition = Readonly<Static<typeof ImageDefinition>>;

export const IMAGE_FILE_FIELDS = ["file", "kernel", "initrd"] as const;

export function filesOf(definition: ImageDefinition): readonly ImageFile[] {
  return IMAGE_FILE_FIELDS.flatMap((field) => definition[field] ?? []);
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
