import { text } from "node:stream/consumers";

import { fromWire } from "./certificate-wire.ts";
import { makeCertificate } from "./x509.ts";

// A process of its own, asked a few times a year: what makes a certificate takes memory that the agent's process would keep.

process.stdout.write(JSON.stringify(await makeCertificate(fromWire(await text(process.stdin)))));
