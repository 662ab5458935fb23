// Drives quamina with the protocol described in process.py.
package main

import (
	"bufio"
	"bytes"
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"quamina.net/go/quamina"
)

type driver struct {
	matcher *quamina.Quamina
	events  [][]byte
	answers [][]quamina.X
}

func main() {
	var d driver
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var command string
		var budget time.Duration
		must(fmt.Sscan(input.Text(), &command, &budget))
		fmt.Println(d.run(command, time.Now().Add(budget)))
	}
}

func (d *driver) run(command string, deadline time.Time) int {
	switch command {
	case "new":
		d.matcher = must(quamina.New())
	case "read":
		d.events = bytes.Split(must(os.ReadFile("events")), []byte("\n"))
	case "load", "change":
		return d.addRules(command == "change", deadline)
	case "batch", "single":
		d.matchNext()
		for len(d.answers) < len(d.events) && time.Now().Before(deadline) {
			d.matchNext()
		}
	case "write":
		var text bytes.Buffer
		for _, ids := range d.answers {
			for _, id := range ids {
				fmt.Fprint(&text, id, " ")
			}
			text.WriteByte('\n')
		}
		check(os.WriteFile("answers", text.Bytes(), 0o600))
		d.events, d.answers = nil, nil
	case "collect":
		debug.FreeOSMemory()
	default:
		log.Fatal("unknown command: ", command)
	}
	return len(d.answers)
}

func (d *driver) addRules(matchAfterEach bool, deadline time.Time) (count int) {
	file := must(os.Open("rules"))
	defer file.Close()
	rules := bufio.NewScanner(file)
	for ; time.Now().Before(deadline) && rules.Scan(); count++ {
		id, pattern, _ := strings.Cut(rules.Text(), " ")
		check(d.matcher.AddPattern(strings.Clone(id), pattern))
		if matchAfterEach {
			d.matchNext()
		}
	}
	check(rules.Err())
	return count
}

func (d *driver) matchNext() {
	ids := must(d.matcher.MatchesForEvent(d.events[len(d.answers)]))
	d.answers = append(d.answers, slices.Clone(ids)) // the next call overwrites ids
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
