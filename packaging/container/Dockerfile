# The agent in a container, built from the Debian package:
#   npm run package && docker build -t muster -f packaging/container/Dockerfile dist
#   docker run --name muster --network host -v muster:/var/lib/muster muster
#   docker exec muster muster up my.cluster
# Pass settings as environment variables (MUSTER_NAME, MUSTER_API_LISTEN, …) or in /etc/muster/muster.json.
FROM debian:bookworm-slim AS package
COPY muster_*.deb /package/
RUN dpkg-deb --extract /package/muster_*_"$(dpkg --print-architecture)".deb /files

FROM debian:bookworm-slim
COPY --from=package /files/usr /usr
COPY --from=package /files/etc/muster /etc/muster
RUN useradd --system --home-dir /var/lib/muster --shell /usr/sbin/nologin muster \
	&& install -d -o muster -g muster -m 0700 /var/lib/muster \
	&& install -d -o muster -g muster /run/muster \
	&& chgrp -R muster /etc/muster
USER muster
VOLUME /var/lib/muster
EXPOSE 9443 9444 9444/udp 26379 8001 8008
# As in systemd/muster.service.
ENV NODE_OPTIONS=--max-semi-space-size=8
HEALTHCHECK CMD ["muster", "status"]
ENTRYPOINT ["muster"]
CMD ["agent"]
