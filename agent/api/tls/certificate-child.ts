import { text } from "node:stream/consumers";

import { fromWire } from "./child-process-request-codec.ts";
import { makeCertificate } from "./generate-certificate.ts";

// Generates a certificate, a few times a year. A child process, so the agent does not retain the memory.

process.stdout.write(JSON.stringify(await makeCertificate(fromWire(await text(process.stdin)))));
