# The image of a release: one static binary, and the credits for the data in it.
# "docker run IMAGE version --licenses" prints all licences.
FROM scratch
COPY edgeproxy LICENSE NOTICE /
# data.tar has only the empty directory /data with mode 0777, so that any --user can write there.
ADD data.tar /
WORKDIR /data
ENTRYPOINT ["/edgeproxy"]
