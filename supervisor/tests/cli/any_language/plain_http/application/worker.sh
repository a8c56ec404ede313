# shellcheck shell=sh
# Notes its start and its end in `log`, beside the releases. With the file `crashes`, it fails after a second.
note() { echo "$1 $name $(basename "$(pwd -P)") $$ $PASSWORD" >>../log; }
name=$1
trap 'sleep 0.3; note end; exit 0' TERM
note start
echo "$name has started"
if [ -e crashes ]; then
  sleep 1
  note end
  exit 1
fi
while :; do sleep 0.1; done
