#!/bin/sh
# Starts a POP in a region such as eu-fra, at the machine's address in Fly's private network.
# It sets no name, because a volume outlives its machine: the POP keeps the name on the volume, or generates one.
case $FLY_REGION in
ams | arn | cdg | fra | lhr) region=eu ;;
gru) region=sa ;;
bom | nrt | sin | syd) region=ap ;;
jnb) region=af ;;
*) region=us ;;
esac
exec edgeproxy serve --region "$region-$FLY_REGION" --advertise-addr "$FLY_PRIVATE_IP"
