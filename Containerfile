# Masters and workers as containers: podman build -t titan . (or docker build -t titan -f Containerfile .)
ARG BASE=docker.io/library/python:3.15-slim

FROM $BASE AS build
# For example [s3,notify].
ARG EXTRAS=
WORKDIR /src
RUN python3 -m venv /tools && python3 -m venv --without-pip /opt/titan
COPY . .
RUN /tools/bin/pip --python /opt/titan/bin/python install --no-cache-dir --disable-pip-version-check \
    -c constraints.txt ".$EXTRAS"

FROM $BASE
COPY --from=build /opt/titan /opt/titan
ENV PATH=/opt/titan/bin:$PATH PYTHONUNBUFFERED=1
RUN useradd --uid 10001 --home-dir /var/lib/titan --no-create-home titan && \
    install -d -o titan -g titan -m 750 /var/lib/titan
USER 10001:10001
WORKDIR /var/lib/titan
VOLUME /var/lib/titan
ENTRYPOINT ["titan"]
