import { createHash } from "node:crypto";
import { open, type FileHandle } from "node:fs/promises";
import { join } from "node:path";

import type { Clock } from "#agent/ports/clock.ts";
import type { BucketSetting } from "#agent/ports/backup-store.ts";
import { UNFINISHED_MS_MAX } from "#shared/registry/queries/backup-ids.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import { withFileCheck } from "./file-check.ts";
import { S3Inventory, type ListedObject } from "./s3-inventory.ts";
import { BucketClient, BucketError, type Method, type RequestOptions } from "./s3-client.ts";
import { elementsIn, parseXml, textIn, type XmlNode } from "./s3-xml.ts";
import {
  MANIFEST_FILE,
  parseManifest,
  completeManifest,
  type BackupKind,
  type BackupStore,
  type NewBackup,
} from "./store-interface.ts";

/** Size of an upload part, which is buffered in memory. Increased if a file would exceed `PARTS_MAX`. */
const PART_BYTES = 16 * 2 ** 20;
const PARTS_MAX = 9000;
/** Size of a download chunk, which must fit into one response to another host. */
const CHUNK_BYTES = 2 * 2 ** 20;
/** Timeout for cleaning up a failed backup upload to S3. Any remainder is deleted later. */
const CLEANUP_MS_MAX = 5000;
const CONCURRENT_READS_MAX = 8;

type Query = Readonly<Record<string, string>>;

interface Upload {
  /** The object key without the configured prefix. */
  readonly name: string;
  readonly uploadId: string;
  /** When the multipart upload started; 0 if the S3 store does not report that. */
  readonly atMs: number;
}

/** Stores backups in an S3-compatible bucket, each under its id. */
export class S3Store<M extends StoredBackup> implements BackupStore<M> {
  readonly location: string;
  readonly #kind: BackupKind<M>;
  readonly #clock: Clock;
  readonly #client: BucketClient;
  readonly #prefix: string;
  readonly #inventory: S3Inventory;
  /** Manifests by backup id, each with the ETag that the inventory had for it. */
  readonly #manifestCache = new Map<string, { readonly manifest: M; readonly etag: string | undefined }>();

  constructor(kind: BackupKind<M>, deps: { readonly clock: Clock }, setting: BucketSetting) {
    this.#kind = kind;
    this.#clock = deps.clock;
    this.#client = new BucketClient(deps, setting);
    this.#inventory = new S3Inventory({ ...deps, listObjects: (...args) => this.#listObjects(...args) });
    const prefix = setting.prefix.replaceAll(/^\/+|\/+$/g, "");
    this.#prefix = [prefix, kind.directory].map((part) => part && `${part}/`).join("");
    this.location = `s3://${setting.bucket}/${this.#prefix}`;
  }

  async list(signal: AbortSignal): Promise<readonly M[]> {
    const found: M[] = [];
    const ids = await this.listIds(signal);
    const objects = await this.#inventory.objectsOf(ids, signal);
    const read = async (id: string): Promise<M | null> => {
      const listed = objects.get(`${id}/${MANIFEST_FILE}`);
      const manifest = await this.#readManifest(id, listed?.etag, signal);
      // A backup that was finished after the inventory cannot be checked against it.
      if (manifest === null || listed === undefined) return manifest;
      return withFileCheck(manifest, (name) => objects.get(`${id}/${name}`));
    };
    for (let from = 0; from < ids.length; from += CONCURRENT_READS_MAX) {
      const batch = await Promise.all(ids.slice(from, from + CONCURRENT_READS_MAX).map(read));
      found.push(...batch.flatMap((one) => one ?? []));
    }
    for (const id of this.#manifestCache.keys()) if (!ids.includes(id)) this.#manifestCache.delete(id);
    return found;
  }

  async save({ directory, files, manifest, key }: NewBackup<M>, signal: AbortSignal): Promise<M> {
    try {
      const saved = [];
      for (const name of files)
        saved.push({
          name,
          ...(await this.#upload(join(directory, name), `${manifest.id}/${name}`, signal)),
        });
      const backup = completeManifest<M>(manifest, saved, key);
      const text = `${JSON.stringify(backup, null, 2)}\n`;
      await this.#request("PUT", `${manifest.id}/${MANIFEST_FILE}`, { body: text }, signal);
      // Read the manifest back: listing skips forbidden objects, so an S3 key that cannot read must fail here.
      await this.readChunk(manifest.id, MANIFEST_FILE, 0, signal);
      return backup;
    } catch (error) {
      await this.remove(manifest.id, AbortSignal.timeout(CLEANUP_MS_MAX)).catch(() => {});
      throw error;
    }
  }

  async readChunk(id: string, name: string, at: number, signal: AbortSignal): Promise<Uint8Array> {
    const headers = { range: `bytes=${at}-${at + CHUNK_BYTES - 1}` };
    try {
      return (await this.#request("GET", `${id}/${name}`, { headers }, signal)).body;
    } catch (error) {
      const status = error instanceof BucketError ? error.status : null;
      if (status === 416) return Buffer.alloc(0);
      if (status === 404) throw new AppError("not_found", { what: `file ${name} of backup ${id}` });
      throw error;
    }
  }

  async remove(id: string, signal: AbortSignal): Promise<void> {
    // Delete the manifest first, so that a partly deleted backup is never listed.
    await this.#request("DELETE", `${id}/${MANIFEST_FILE}`, {}, signal);
    const { attachments } = this.#kind;
    for (const directory of attachments === undefined ? [id] : [`${attachments}/${id}`, id])
      for (const { name } of await this.#listObjects(`${directory}/`, signal))
        await this.#request("DELETE", name, {}, signal);
    this.#manifestCache.delete(id);
  }

  /** Reports no shortage of space, because an S3 bucket does not report its free space. */
  async missingBytesFor(): Promise<number> {
    return 0;
  }

  #request(method: Method, name: string, options: RequestOptions, signal: AbortSignal) {
    return this.#client.request(method, this.#prefix + name, options, signal);
  }

  async #readManifest(id: string, etag: string | undefined, signal: AbortSignal): Promise<M | null> {
    const cached = this.#manifestCache.get(id);
    if (cached !== undefined && cached.etag === etag) return cached.manifest;
    this.#manifestCache.delete(id);
    const chunks: Uint8Array[] = [];
    try {
      for (let at = 0; ; at += chunks.at(-1)?.length ?? 0) {
        const chunk = await this.readChunk(id, MANIFEST_FILE, at, signal);
        chunks.push(chunk);
        if (chunk.length < CHUNK_BYTES) break;
      }
    } catch (error) {
      if (error instanceof AppError && error.kind === "not_found") return null;
      // Status 403 means that the S3 object is archived, or belongs to another user of the bucket.
      if (error instanceof BucketError && error.status === 403) return null;
      throw error;
    }
    const manifest = parseManifest(this.#kind, Buffer.concat(chunks).toString("utf8"));
    if (manifest?.id !== id) return null;
    this.#manifestCache.set(id, { manifest, etag });
    return manifest;
  }

  /** Names of all directories under the S3 bucket's backup prefix, including those of other programs. */
  listIds(signal: AbortSignal): Promise<readonly string[]> {
    const read = (page: XmlNode) =>
      elementsIn(page, "CommonPrefixes").map((one) => textIn(one, "Prefix").slice(this.#prefix.length, -1));
    return this.#listAll({ prefix: this.#prefix, delimiter: "/" }, read, signal);
  }

  #listObjects(below: string, signal: AbortSignal): Promise<readonly ListedObject[]> {
    const read = (page: XmlNode) =>
      elementsIn(page, "Contents").map((one) => ({
        name: textIn(one, "Key").slice(this.#prefix.length),
        atMs: Date.parse(textIn(one, "LastModified")),
        bytes: Number(textIn(one, "Size")),
        etag: textIn(one, "ETag"),
        storageClass: textIn(one, "StorageClass"),
      }));
    return this.#listAll({ prefix: this.#prefix + below }, read, signal);
  }

  async #listAll<T>(
    options: Query,
    read: (page: XmlNode) => T[],
    signal: AbortSignal,
  ): Promise<readonly T[]> {
    const pages: T[][] = [];
    let next = "";
    do {
      const query = { "list-type": "2", ...options, ...(next !== "" && { "continuation-token": next }) };
      const page = parseXml((await this.#client.request("GET", "", { query }, signal)).body);
      pages.push(read(page));
      next = textIn(page, "IsTruncated") === "true" ? textIn(page, "NextContinuationToken") : "";
    } while (next !== "");
    return pages.flat();
  }

  async #upload(
    path: string,
    name: string,
    signal: AbortSignal,
  ): Promise<{ readonly bytes: number; readonly sha256: string }> {
    await using file = await open(path);
    const { size: bytes } = await file.stat();
    const partBytes = Math.max(PART_BYTES, Math.ceil(bytes / PARTS_MAX));
    const hash = createHash("sha256");
    const send = async (at: number, query: Query) => {
      const body = await readRange(file, at, Math.min(partBytes, bytes - at));
      hash.update(body);
      const { headers } = await this.#request("PUT", name, { body, query }, signal);
      const { etag = "" } = headers;
      return { etag, matches: etag.replaceAll('"', "") === createHash("md5").update(body).digest("hex") };
    };
    let etagMatches: boolean;
    if (bytes <= partBytes) etagMatches = (await send(0, {})).matches;
    else {
      const { body } = await this.#request("POST", name, { query: { uploads: "" } }, signal);
      const uploadId = textIn(parseXml(body), "UploadId");
      try {
        const parts = [];
        for (let at = 0; at < bytes; at += partBytes)
          parts.push(await send(at, { partNumber: String(parts.length + 1), uploadId }));
        const list = parts.map(
          ({ etag }, n) => `<Part><PartNumber>${n + 1}</PartNumber><ETag>${etag}</ETag></Part>`,
        );
        const all = `<CompleteMultipartUpload>${list.join("")}</CompleteMultipartUpload>`;
        await this.#request("POST", name, { query: { uploadId }, body: all }, signal);
        etagMatches = parts.every((part) => part.matches);
      } catch (error) {
        const cleanupDeadline = AbortSignal.timeout(CLEANUP_MS_MAX);
        await this.#request("DELETE", name, { query: { uploadId } }, cleanupDeadline).catch(() => {});
        throw error;
      }
    }
    const sha256 = hash.digest("hex");
    // With server-side encryption the ETag may not be the MD5 hash, so verify by reading the object back.
    if (!etagMatches && (await this.#hashOf(name, bytes, signal)) !== sha256)
      throw new Error(`a backup file read back from ${this.location} differs from what was uploaded`);
    return { bytes, sha256 };
  }

  async #hashOf(name: string, bytes: number, signal: AbortSignal): Promise<string> {
    const [id = "", ...rest] = name.split("/");
    const hash = createHash("sha256");
    for (let at = 0; at < bytes;) {
      const chunk = await this.readChunk(id, rest.join("/"), at, signal);
      if (chunk.length === 0) break;
      hash.update(chunk);
      at += chunk.length;
    }
    return hash.digest("hex");
  }

  async sweep(isAbandoned: (id: string) => boolean, signal: AbortSignal): Promise<void> {
    const isRecent = (atMs: number): boolean => this.#clock.now() - atMs <= UNFINISHED_MS_MAX;
    for (const { name, uploadId, atMs } of await this.#uploads(signal)) {
      const [id = ""] = name.split("/");
      if (isAbandoned(id) && !isRecent(atMs))
        await this.#request("DELETE", name, { query: { uploadId } }, signal);
    }
    for (const id of await this.listIds(signal)) {
      if (!isAbandoned(id) || this.#manifestCache.has(id)) continue;
      const objects = await this.#listObjects(`${id}/`, signal);
      // A backup with backup.json is complete, even if this version cannot read it.
      if (!objects.some(({ name, atMs }) => name === `${id}/${MANIFEST_FILE}` || isRecent(atMs)))
        await this.remove(id, signal);
    }
  }

  /** Multipart uploads under the prefix. Some stores match a prefix only against whole keys, so the whole bucket is listed as a fallback. */
  async #uploads(signal: AbortSignal): Promise<readonly Upload[]> {
    const found = await this.#listUploads({ prefix: this.#prefix }, signal);
    return found.length > 0 || this.#prefix === "" ? found : this.#listUploads({}, signal);
  }

  /** Lists multipart uploads. Returns an empty list if the store rejects the call. */
  async #listUploads(query: Query, signal: AbortSignal): Promise<readonly Upload[]> {
    const response = await this.#client
      .request("GET", "", { query: { uploads: "", ...query } }, signal)
      .catch((error: unknown) => {
        if (error instanceof BucketError) return null;
        throw error;
      });
    if (response === null) return [];
    const xml = parseXml(response.body);
    const page = elementsIn(xml, "Upload").flatMap((one) => {
      const [key, uploadId] = [textIn(one, "Key"), textIn(one, "UploadId")];
      const atMs = Date.parse(textIn(one, "Initiated")) || 0;
      return key.startsWith(this.#prefix) && uploadId !== ""
        ? [{ name: key.slice(this.#prefix.length), uploadId, atMs }]
        : [];
    });
    const [key, upload] = [textIn(xml, "NextKeyMarker"), textIn(xml, "NextUploadIdMarker")];
    if (textIn(xml, "IsTruncated") !== "true" || upload === query["upload-id-marker"]) return page;
    const rest = await this.#listUploads({ ...query, "key-marker": key, "upload-id-marker": upload }, signal);
    return [...page, ...rest];
  }
}

async function readRange(file: FileHandle, at: number, bytes: number): Promise<Buffer> {
  const chunk = Buffer.alloc(bytes);
  for (let read = 0; read < bytes;) {
    const { bytesRead } = await file.read(chunk, read, bytes - read, at + read);
    if (bytesRead === 0) throw new Error("a backup file was truncated during the upload");
    read += bytesRead;
  }
  return chunk;
}
