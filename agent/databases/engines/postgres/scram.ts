import { createHash, createHmac, pbkdf2, randomBytes } from "node:crypto";
import { promisify } from "node:util";

// PostgreSQL stores a SCRAM verifier (RFC 5803) as it is given, so a password itself never reaches the server or its log.

const ITERATIONS = 4096;
const VERIFIER = new RegExp(String.raw`^SCRAM-SHA-256\$${ITERATIONS}:([\w+/=]+)\$`);

/** Passwords are printable ASCII, which SASLprep leaves unchanged. */
export async function verifierOf(password: string, salt: Buffer = randomBytes(16)): Promise<string> {
  const salted = await promisify(pbkdf2)(password, salt, ITERATIONS, 32, "sha256");
  const keyOf = (name: string): Buffer => createHmac("sha256", salted).update(name).digest();
  const stored = createHash("sha256").update(keyOf("Client Key")).digest("base64");
  return `SCRAM-SHA-256$${ITERATIONS}:${salt.toString("base64")}$${stored}:${keyOf("Server Key").toString("base64")}`;
}

export async function isVerifierOf(verifier: string | null, password: string): Promise<boolean> {
  const [, salt] = VERIFIER.exec(verifier ?? "") ?? [];
  return salt !== undefined && verifier === (await verifierOf(password, Buffer.from(salt, "base64")));
}
