import { CliError } from "#agent/cli/client/api-client.ts";
import { readText } from "#agent/cli/command/read-text-file.ts";
import { hasPrivateKey } from "#shared/lib/mask-secrets.ts";

/** Size limit of SSH key and user data files. The API accepts 65,536 characters, each of up to three bytes. */
const FILE_BYTES_MAX = 256 * 1024;
/** A line of authorized_keys: options may precede the key type. */
const PUBLIC_KEY = /(?:^|[ \t])(?:sk-)?(?:ssh|ecdsa|rsa)-[\w.@-]+[ \t]+AAAA/;
/** How cloud-init recognizes user data (its documentation: "User-data formats"). */
const USER_DATA =
  /^\s*(?:#!|#cloud-config|#cloud-boothook|#include|#part-handler|## template: ?jinja)|mime-version:/i;

type Warn = (text: string) => void;

/** Reads and validates the `--ssh-key` file. Errors never quote its contents, which may be secret. */
export async function readPublicKeys(file: string, warn: Warn): Promise<string> {
  // Concatenated files from Windows have a byte-order mark before each key.
  const text = (await readText(file, FILE_BYTES_MAX)).replaceAll("\uFEFF", "");
  if (hasPrivateKey(text))
    throw new CliError(
      `${file} is a private key; specify the public key (the .pub file, or the output of \`puttygen -L\` for a .ppk file)`,
    );
  if (text.includes("BEGIN SSH2 PUBLIC KEY"))
    throw new CliError(`${file} has a key in the format of RFC 4716; convert it with \`ssh-keygen -i -f\``);
  const lines = text.split("\n").map((line) => (line.trim().startsWith("#") ? "" : line.trim()));
  if (!lines.some((line) => PUBLIC_KEY.test(line)))
    throw new CliError(`${file} has no public key; expected lines such as "ssh-ed25519 AAAA… ann"`);
  const stray = lines.findIndex((line) => line !== "" && !PUBLIC_KEY.test(line));
  if (stray >= 0) warn(`line ${stray + 1} of ${file} is not a public key; each key must be on a single line`);
  return text.trim();
}

/** Reads the `--user-data` file. An unknown format is only a warning: the guest may not use cloud-init. */
export async function readUserData(file: string, warn: Warn): Promise<string> {
  const text = await readText(file, FILE_BYTES_MAX);
  if (!USER_DATA.test(text))
    warn(`cloud-init will ignore ${file}: begin it with #cloud-config, or with #! for a script`);
  return text;
}
