import { expect, test } from "vitest";

import { packCopy, unpackCopy, ZSTD } from "#agent/cluster/bootstrap/protocol/registry-copy-compression.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";

test("never decompresses a registry copy beyond its declared size", async () => {
  const clock = new FakeClock();
  const packed = await packCopy(emptyState(), ZSTD, clock);
  await expect(unpackCopy({ ...packed, bytes: 100 }, ZSTD, clock)).rejects.toMatchObject({
    code: "ERR_BUFFER_TOO_LARGE",
  });
  await expect(unpackCopy({ ...packed, bytes: packed.bytes + 1 }, ZSTD, clock)).rejects.toThrow(
    "checksum mismatch",
  );
});

test("refuses to pack a registry copy above the size limit", async () => {
  const clock = new FakeClock();
  const { bytes } = await packCopy(emptyState(), ZSTD, clock);
  await expect(packCopy(emptyState(), ZSTD, clock, { bytesMax: bytes })).resolves.toMatchObject({ bytes });
  await expect(packCopy(emptyState(), ZSTD, clock, { bytesMax: bytes - 1 })).rejects.toMatchObject({
    kind: "too_large",
    facts: { limit_bytes: bytes - 1 },
  });
});
