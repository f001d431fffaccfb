"""Writes the layers 1.tar, 2.tar and 3.tar, with the edge cases of the OCI Image Format Specification's layers."""
import io
import struct
import tarfile

DIR, LINK, HARD, FIFO = tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.LNKTYPE, tarfile.FIFOTYPE
NET_RAW = struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0).decode("utf-8", "surrogateescape")


def entry(name, type=tarfile.REGTYPE, mode=None, data=b"", xattrs={}, **fields):
    info = tarfile.TarInfo(name)
    info.type, info.size, info.mtime = type, len(data), 1_600_000_000
    info.mode = mode if mode is not None else 0o755 if type == DIR else 0o644
    info.pax_headers = {f"SCHILY.xattr.{key}": value for key, value in xattrs.items()}
    for key, value in fields.items():
        setattr(info, key, value)
    return info, io.BytesIO(data)


LAYERS = [
    [
        *(entry(name, DIR) for name in "bin usr usr/lib var old old/deep gone gone/deep was-directory later".split()),
        entry("bin/sleep", mode=0o755, data=open("/bin/busybox", "rb").read()),
        entry("etc", DIR, 0o751),
        entry("tmp", DIR, 0o1777),
        entry("var/mail", DIR, 0o2775, gid=8),
        entry("etc/shadow", mode=0, data=b"root:*"),
        entry("closed", DIR, 0),
        entry("closed/file", data=b"inside"),
        entry("bin/su", mode=0o4755),
        entry("bin/ping", mode=0o755, xattrs={"security.capability": NET_RAW}),
        entry("noted", uid=1000, gid=65534, xattrs={"user.note": "kept"}),
        entry("renoted", DIR, xattrs={"user.note": "first"}),
        entry("lib", LINK, linkname="usr/lib"),
        entry("was-link", LINK, linkname="/usr"),
        entry("pipe", FIFO),
        *(entry(name, data=name.encode()) for name in "linked deleted was-file old/deep/file gone/deep/file".split()),
        *(entry(name, data=name.encode()) for name in "was-directory/file later/old returns".split()),
        entry("twin", HARD, linkname="linked"),
    ],
    [
        entry("etc/without-parent"),
        entry("tmp/without-parent"),
        entry("new/parents/file"),
        entry("lower-link", HARD, linkname="linked"),
        entry(".wh.deleted"),
        entry(".wh.gone"),
        entry(".wh.returns"),
        entry(".wh.never-there"),
        entry("old", DIR, 0o700, uid=33),
        entry("old/.wh..wh..opq"),
        entry("old/new"),
        entry("later", DIR),
        entry("later/before-the-marker"),
        entry("later/.wh..wh..opq"),
        entry("was-file", DIR),
        entry("was-directory", data=b"now a file"),
        entry("was-link", DIR),
        entry("was-link/file"),
        entry("renoted", DIR, 0o750, xattrs={"user.note": "second"}),
    ],
    [
        entry("returns", data=b"again"),
        entry("/absolute"),
        entry("./dotted"),
        entry("long-" + "n" * 200),
        entry("naïve name\n", data=b"text"),
        entry("dangling", LINK, linkname="../../nowhere", uid=7),
    ],
]

for number, entries in enumerate(LAYERS, 1):
    with tarfile.open(f"{number}.tar", "w", format=tarfile.PAX_FORMAT) as layer:
        for info, data in entries:
            layer.addfile(info, data)
