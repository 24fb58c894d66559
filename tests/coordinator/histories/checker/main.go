// Command checker reads recorded histories, one JSON object a line, and says of each whether one single resource, asked
// one call after the other, could have given the same answers.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// checkMax is the longest search for one history. What takes longer counts as not accepted.
const checkMax = 20 * time.Second

// lineBytesMax is the longest line that is read.
const lineBytesMax = 16 << 20

// history is everything that was asked of one resource. A restore of the cluster ends a history.
type history struct {
	Name  string `json:"name"`
	Calls []call `json:"calls"`
}

// call is one call with its answer. Times are in microseconds since the start of the run.
type call struct {
	Client  int    `json:"client"`
	Kind    string `json:"kind"`
	Outcome string `json:"outcome"`
	Holder  string `json:"holder"`
	Epoch   uint64 `json:"epoch"`
	// Offset is -1 where there is none.
	Offset     int64 `json:"offset"`
	ValidUs    int64 `json:"valid_us"`
	CalledUs   int64 `json:"called_us"`
	ReturnedUs int64 `json:"returned_us"`
}

// resource is the state of the one correct resource.
type resource struct {
	// epoch is that of the newest grant, holder whose it is.
	epoch  uint64
	holder string
	// ended: nobody owns the resource any more under this epoch.
	ended bool
	// believedUntil is the time until which the holder may take itself for the owner.
	believedUntil int64
	offset        int64
	// now is the earliest time at which the last change can have happened.
	now int64
}

// after answers the states that the resource may be in after a call was answered as recorded. None: it cannot be.
func after(before resource, asked call) []resource {
	if asked.CalledUs > before.now {
		before.now = asked.CalledUs
	}
	if before.now > asked.ReturnedUs {
		return nil
	}
	isOwner := !before.ended && before.epoch == asked.Epoch && before.holder == asked.Holder
	same := []resource{before}
	switch asked.Kind {
	case "watch":
		// A watcher was told of the grant.
		if before.epoch == asked.Epoch && before.holder == asked.Holder {
			return same
		}
		return granted(before, asked, 0)
	case "acquire":
		if isOwner {
			return extended(before, asked)
		}
		return granted(before, asked, asked.CalledUs+asked.ValidUs)
	case "fetch":
		if before.offset == asked.Offset {
			return same
		}
		return nil
	}
	if asked.Outcome == "lost" {
		return lost(before, asked)
	}
	changed := before
	switch asked.Kind {
	case "renew":
		if asked.Outcome == "unknown" {
			return same
		}
		if isOwner {
			return extended(before, asked)
		}
		return nil
	case "verify":
		// A read without a response claims nothing.
		if isOwner || asked.Outcome == "unknown" {
			return same
		}
		return nil
	case "commit":
		if isOwner && asked.Offset >= before.offset {
			changed.offset = asked.Offset
		} else if asked.Outcome == "done" {
			return nil
		}
	case "release":
		if isOwner {
			changed.ended, changed.believedUntil = true, 0
		}
	default:
		panic("unknown kind of call: " + asked.Kind)
	}
	if asked.Outcome == "unknown" {
		return []resource{before, changed}
	}
	return []resource{changed}
}

// granted is a new owner: under a higher epoch, and not before the one before has stopped believing.
func granted(before resource, asked call, believedUntil int64) []resource {
	if asked.Epoch <= before.epoch || !before.waitFor(before.believedUntil, asked) {
		return nil
	}
	return []resource{{
		epoch: asked.Epoch, holder: asked.Holder, believedUntil: believedUntil, offset: before.offset, now: before.now,
	}}
}

// waitFor says whether a call can have happened at or after a time: it has not returned before.
func (before *resource) waitFor(time int64, asked call) bool {
	if time > before.now {
		before.now = time
	}
	return before.now <= asked.ReturnedUs
}

func extended(before resource, asked call) []resource {
	if until := asked.CalledUs + asked.ValidUs; until > before.believedUntil {
		before.believedUntil = until
	}
	return []resource{before}
}

// lost is an answer that the lease is gone. It must not come while the holder may still believe in it.
func lost(before resource, asked call) []resource {
	if before.epoch == asked.Epoch && !before.ended {
		if !before.waitFor(before.believedUntil, asked) {
			return nil
		}
		before.ended, before.believedUntil = true, 0
	}
	return []resource{before}
}

func check(recorded history) porcupine.CheckResult {
	nondeterministic := porcupine.NondeterministicModel{
		Init: func() []interface{} { return []interface{}{resource{offset: -1}} },
		Step: func(state, input, _ interface{}) []interface{} {
			var next []interface{}
			for _, possible := range after(state.(resource), input.(call)) {
				next = append(next, possible)
			}
			return next
		},
	}
	var operations []porcupine.Operation
	for _, asked := range recorded.Calls {
		if asked.Outcome == "unknown" {
			// It may still happen at any time.
			asked.ReturnedUs = math.MaxInt64
		}
		operations = append(operations, porcupine.Operation{
			ClientId: asked.Client, Input: asked, Call: asked.CalledUs, Return: asked.ReturnedUs,
		})
	}
	return porcupine.CheckOperationsTimeout(nondeterministic.ToModel(), operations, checkMax)
}

func main() {
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, lineBytesMax)
	for lines.Scan() {
		var recorded history
		if err := json.Unmarshal(lines.Bytes(), &recorded); err != nil {
			fmt.Fprintln(os.Stderr, "not a history:", err)
			os.Exit(2)
		}
		fmt.Println(recorded.Name, check(recorded))
	}
	if err := lines.Err(); err != nil {
		fmt.Fprintln(os.Stderr, "cannot read:", err)
		os.Exit(2)
	}
}
