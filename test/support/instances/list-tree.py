"""Prints each file below a directory with its type, mode, owner, content and attributes. Usage: list-tree.py ROOT"""
import hashlib
import os
import stat
import sys

# A container runtime provides these.
MOUNTED = {"./dev", "./proc", "./run", "./sys", "./etc/hostname", "./etc/hosts", "./etc/resolv.conf", "./lost+found"}


def visit(path):
    found = os.lstat(path)
    names = sorted(os.listxattr(path, follow_symlinks=False))
    facts = [path, stat.filemode(found.st_mode), found.st_uid, found.st_gid]
    facts += [(name, os.getxattr(path, name, follow_symlinks=False)) for name in names]
    if stat.S_ISLNK(found.st_mode):
        facts.append(os.readlink(path))
    if stat.S_ISREG(found.st_mode):
        with open(path, "rb") as file:
            facts += [found.st_nlink, int(found.st_mtime), hashlib.sha256(file.read()).hexdigest()]
    print(facts)
    if stat.S_ISDIR(found.st_mode):
        for name in sorted(os.listdir(path)):
            if f"{path}/{name}" not in MOUNTED:
                visit(f"{path}/{name}")


os.chdir(sys.argv[1])
visit(".")
