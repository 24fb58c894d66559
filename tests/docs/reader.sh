# shellcheck shell=bash
# Does what the reader of a tutorial does, in the current directory. Sourced by the test of each tutorial, which sets CLONE
# and TENURE_BIN, and supplies stand-ins for the build tools.

set -eu

COMMANDS_MAX=10

# The rows that each run of the service must add before it is killed.
BILLS_PER_RUN=50

playground=
service=

die() {
    echo "$*" >&2
    exit 1
}

# Shows the last output after a failure, and leaves no process behind.
finish() {
    local status=$?
    [ "$status" -eq 0 ] || tail -n 40 output.log playground.log >&3 || true

    [ -z "$service" ] || kill -KILL "$service" 2>/dev/null || true
    [ -z "$playground" ] || { kill "$playground" && wait "$playground"; } 2>/dev/null || true
    exit "$status"
}

# A tutorial with another database replaces this.
bill_count() {
    sqlite3 -cmd '.timeout 10000' billing.db 'SELECT count(*) FROM bills'
}

# timeout -s KILL SECONDS COMMAND...: kills the service once it has made progress, which can take longer on a busy machine.
timeout() {
    local before
    before=$(bill_count 2>/dev/null || echo 0)
    "${@:4}" &
    service=$!

    until [ "$(bill_count 2>/dev/null || echo 0)" -gt $((before + BILLS_PER_RUN)) ]; do
        kill -0 "$service" || die 'the service has ended'
        sleep 0.2
    done

    kill -KILL "$service"
    wait "$service" || true
    service=
}

# start_playground COMMAND: the second terminal. `try` finds the program of the tests as its own build.
start_playground() {
    mkdir -p playground/try
    ln -s "$TENURE_BIN" playground/try/tenure
    : >playground.log

    (
        # shellcheck disable=SC2317,SC2329 # `try` calls it.
        cargo() { :; }
        export -f cargo
        export CARGO_TARGET_DIR=$PWD/playground
        eval "exec $1"
    ) >playground.log 2>&1 &
    playground=$!
    playground_line 'Events are printed below'
}

# playground_line PATTERN: waits until the playground prints such a line, and prints it.
playground_line() {
    until grep -E -m 1 "$1" playground.log; do
        kill -0 "$playground" || die 'the playground has ended'
        sleep 0.2
    done
}

# any_numbers TEXT: a pattern for this text with other numbers.
any_numbers() {
    sed -E 's/[0-9]+/[0-9]+/g' <<<"$1"
}

type_command() {
    local command=${1//'~/tenure'/'"$CLONE"'}

    case $command in
    *' playground') start_playground "$command" ;;
    'export TENURE_COORDINATORS='*) eval "$(playground_line '^ *export TENURE_COORDINATORS=.* KAFKA_BOOTSTRAP=')" ;;
    'kill '*) eval "$(playground_line "^ *$(any_numbers "$command")\$")" ;;
    # The test has set these to its own databases.
    'export JDBC_URL='*) ;;
    *) eval "$command" ;;
    esac
}

# lines_in_blocks PAGE: prints each line of a code block as its language, its number in the block and its text.
lines_in_blocks() {
    awk '/^```/ { language = substr($0, 4); number = 0; next } language { print language "|" ++number "|" $0 }' "$1"
}

# save_files PAGE: saves each block of source code under the name in its first line, and Rust as the program.
save_files() {
    local language number line file
    while IFS='|' read -r language number line; do
        case $language in
        sh | console | text | diff) continue ;;
        rust) file=src/main.rs ;;
        *) [ "$number" -gt 1 ] || read -r _ file _ <<<"$line" ;;
        esac

        [ "$number" -gt 1 ] || mkdir -p "$(dirname "$file")"
        printf '%s\n' "$line" >>"$file"
    done < <(lines_in_blocks "$1")
}

# follow PAGE: fails unless each command succeeds and prints what the page shows, and the playground prints each `text` block.
follow() {
    local language number line command_count=0 refusal=
    exec 3>&2
    trap finish EXIT
    save_files "$CLONE/$1"

    while IFS='|' read -r -u 4 language number line; do
        case $language:$line in
        sh:* | 'console:$ '*)
            echo "\$ ${line#'$ '}"
            command_count=$((command_count + 1))
            type_command "${line#'$ '}" >output.log 2>&1 </dev/null
            ;;
        console:*) grep -qF -- "$line" output.log || die "the command did not print: $line" ;;
        text:*) refusal=$(playground_line "$(any_numbers "$line")") ;;
        esac
    done 4< <(lines_in_blocks "$CLONE/$1")

    [[ $refusal = *refused* ]] || die 'the tutorial shows no refused write'
    [ "$command_count" -le "$COMMANDS_MAX" ] || die "the tutorial has $command_count commands"
    echo "$refusal"
}
