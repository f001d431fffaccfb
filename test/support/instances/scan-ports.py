"""Prints the open TCP ports of an IPv4 address, one a line. Usage: scan-ports.py ADDRESS

The scan fails if a port neither accepts nor refuses, so a lost packet or a dead host cannot pass for a closed port.
"""
import errno
import socket
import sys

for port in range(1, 65536):
    with socket.socket() as client:
        client.settimeout(30)
        result = client.connect_ex((sys.argv[1], port))
    if result == 0:
        print(port)
    elif result != errno.ECONNREFUSED:
        sys.exit(f"port {port}: {errno.errorcode[result]}")
