import { crc32 } from "node:zlib";

import { StoreDamaged } from "#agent/ports/cluster-stores.ts";

// Each record is a CRC-32 in 8 hex digits followed by text. LevelDB also checksums its blocks, but drops bad ones
// silently; this checksum detects corruption, and log indexes reveal what is missing.

const CRC_CHARS = 8;
const CRC_PLACEHOLDER = "0".repeat(CRC_CHARS);

export const REJOIN_ADVICE =
  "stop this agent, move its data directory away and join it to the cluster again; the other members hold the registry";

export function encodeRecord(text: string): Buffer {
  return encodeRecordWithHash(text).record;
}

export function encodeRecordWithHash(text: string): { readonly record: Buffer; readonly hash: string } {
  const record = Buffer.from(CRC_PLACEHOLDER + text);
  const hash = hex(crc32(record.subarray(CRC_CHARS)));
  record.write(hash, 0, "latin1");
  return { record, hash };
}

/** Returns the record's text, or null if its checksum does not match. */
export function decodeRecord(record: Uint8Array): string | null {
  const bytes = Buffer.from(record.buffer, record.byteOffset, record.byteLength);
  if (bytes.length < CRC_CHARS) return null;
  const body = bytes.subarray(CRC_CHARS);
  return bytes.toString("latin1", 0, CRC_CHARS) === hex(crc32(body)) ? body.toString("utf8") : null;
}

export function hashOf(record: Uint8Array): string {
  return Buffer.from(record.buffer, record.byteOffset, record.byteLength).toString("latin1", 0, CRC_CHARS);
}

/** A compiled TypeBox validator. */
export interface Checker<T> {
  Check(value: unknown): value is T;
}

/** Parses a JSON record. Throws `StoreDamaged` if it fails its checksum or schema. */
export function decodeJsonRecord<T>(record: Uint8Array, checker: Checker<T>, what: string): T {
  const text = decodeRecord(record);
  if (text === null) throw new StoreDamaged(`the record of ${what} fails its checksum`, REJOIN_ADVICE);
  const value: unknown = JSON.parse(text);
  if (!checker.Check(value))
    throw new StoreDamaged(`the record of ${what} has an unknown format`, REJOIN_ADVICE);
  return value;
}

function hex(crc: number): string {
  return crc.toString(16).padStart(CRC_CHARS, "0");
}
