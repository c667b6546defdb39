#!/usr/bin/env bash
# Installs Kafka's jars, KafkaJS and a kafka-go producer in the directory $1.
set -euo pipefail
cd "$(dirname "$0")"

tools=()
command -v mvn >/dev/null || tools+=(maven)
command -v npm >/dev/null || tools+=(npm)
command -v go >/dev/null || tools+=(golang-go)
../install.sh "${tools[@]}"

mkdir -p "$1"
checksum=$(cat install.sh pom.xml go.sum produce.go | sha256sum)
[[ $(cat "$1/checksum" 2>/dev/null) != "$checksum" ]] || exit 0

rm -rf "$1/jars"
cp pom.xml "$1"
mvn --quiet --batch-mode --file "$1/pom.xml" -DoutputDirectory="$1/jars" \
    org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies
npm install --silent --ignore-scripts --prefix "$1" kafkajs@2.2.4
go build -buildvcs=false -o "$1/produce" .
echo "$checksum" >"$1/checksum"
