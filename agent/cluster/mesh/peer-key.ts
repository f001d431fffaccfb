import type { PrivateKey } from "@libp2p/interface";
import { type FileHandle, open, rename } from "node:fs/promises";
import type { MemberId } from "#shared/lib/ids.ts";
import { generateKeyPair, privateKeyFromProtobuf, privateKeyToProtobuf } from "@libp2p/crypto/keys";
import { peerIdFromPrivateKey } from "@libp2p/peer-id";
import { join } from "node:path";
import { Type } from "typebox";
import { Value } from "typebox/value";
import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

/** This agent's mesh identity. The peer id derives from the public key, so it needs no CA and cannot be spoofed. */
export interface MeshIdentity {
  readonly peerId: MemberId;
  readonly privateKey: PrivateKey;
}

const FILE = "peer-key.json";
/** File that receives the key of a peer permanently removed from its cluster; that key grants no access. */
const RETIRED_FILE = "peer-key.retired.json";
/** Never advise replacing only the key: the rest of the data directory is tied to its peer id. */
const REJOIN_ADVICE = "or move the whole data directory away and join the cluster again";
const MODE = 0o600;
const GROUP_OTHER_BITS = 0o077;

const KeyFile = Type.Object({
  version: Type.Literal(1),
  type: Type.Literal("Ed25519"),
  /** The libp2p protobuf form of the private key, base64. */
  private_key: Type.String({ minLength: 1, maxLength: 1024 }),
});

/**
 * Loads the agent's key, creating it on first start. A key file that is damaged or readable by others causes
 * `path_error` and is never replaced, since a new key means a different member. So does a missing or different key when
 * the directory belongs to the peer `owner`: the cluster would refuse it forever. The key of the permanently removed
 * peer `retired` is moved aside and replaced.
 */
export async function loadIdentity(
  dir: string,
  options: { readonly owner?: MemberId | null; readonly retired?: MemberId | null } = {},
): Promise<MeshIdentity> {
  const path = join(dir, FILE);
  const { retired = null } = options;
  const owner = options.owner === retired ? null : (options.owner ?? null);
  let found = await readKey(path);
  if (found !== null && peerIdFromPrivateKey(found).toString() === retired) {
    await rename(path, join(dir, RETIRED_FILE));
    found = null;
  }
  if (found === null && owner !== null) throw wrongKeyError(path, owner, "the key file is missing");
  const privateKey = found ?? (await createKey(path));
  const peerId = peerIdFromPrivateKey(privateKey).toString();
  if (owner !== null && peerId !== owner)
    throw wrongKeyError(path, owner, `the file contains the key of peer ${peerId}`);
  return { peerId, privateKey };
}

function wrongKeyError(path: string, owner: MemberId, what: string): AppError {
  const cause = `${what}, but this data directory belongs to peer ${owner}; restore the original peer-key.json, ${REJOIN_ADVICE}`;
  return new AppError("path_error", { path, cause });
}

async function readKey(path: string): Promise<PrivateKey | null> {
  let file: FileHandle;
  try {
    file = await open(path, "r");
  } catch (error) {
    if (errorCode(error) === "ENOENT") return null;
    throw error;
  }
  try {
    const { mode } = await file.stat();
    if ((mode & GROUP_OTHER_BITS) !== 0) {
      const octal = (mode & 0o777).toString(8).padStart(4, "0");
      const cause = `other users can read this agent's private key (mode ${octal}); if the key has not been compromised, run \`chmod 600\` on the file`;
      throw new AppError("path_error", { path, cause });
    }
    return decodeKey(path, await file.readFile("utf8"));
  } finally {
    await file.close();
  }
}

function decodeKey(path: string, text: string): PrivateKey {
  try {
    const stored = Value.Parse(KeyFile, JSON.parse(text));
    const key = privateKeyFromProtobuf(Buffer.from(stored.private_key, "base64"));
    if (key.type === "Ed25519") return key;
  } catch {
    // Throw a generic error below; the parser's message could quote the private key.
  }
  const cause = `not a valid key file for this version of muster; restore it from a backup, ${REJOIN_ADVICE}`;
  throw new AppError("path_error", { path, cause });
}

async function createKey(path: string): Promise<PrivateKey> {
  const key = await generateKeyPair("Ed25519");
  const stored = {
    version: 1,
    type: "Ed25519",
    private_key: Buffer.from(privateKeyToProtobuf(key)).toString("base64"),
  };
  await writeFileAtomic(path, `${JSON.stringify(stored)}\n`, MODE);
  return key;
}
