// Writes continuously with ioredis to the primary found through Sentinel, printing each acknowledgment time.
import { Redis } from "ioredis";

const [sentinels, name, username, password] = process.argv.slice(2);
const client = new Redis({
  sentinels: sentinels.split(",").map((at) => ({ host: at.split(":")[0], port: Number(at.split(":")[1]) })),
  name,
  username,
  password,
});
client.on("error", () => {});
for (let n = 0; ; n += 1) {
  try {
    await client.set("ioredis", n);
    console.log(Date.now());
  } catch {}
  await new Promise((go) => setTimeout(go, 5));
}
