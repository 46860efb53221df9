package harness

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// CPU returns the CPU time that a process has used, or 0 if the process does not exist.
func CPU(pid int) time.Duration { return readStat(pid).own }

// CPU returns the CPU time that the process has used, also after it has exited.
func (p *Process) CPU() time.Duration {
	if used := CPU(p.PID()); !p.exited() {
		return used
	}
	return p.cmd.ProcessState.UserTime() + p.cmd.ProcessState.SystemTime()
}

// CPUWithChildren returns the CPU time that the processes and their children have used, including children that have
// exited.
func CPUWithChildren(pids ...int) (sum time.Duration) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if s := readStat(pid); slices.Contains(pids, pid) || slices.Contains(pids, s.parent) {
			sum += s.own + s.exitedChildren
		}
	}
	return sum
}

// processStat is part of /proc/PID/stat.
type processStat struct {
	parent              int
	own, exitedChildren time.Duration // CPU time
}

func readStat(pid int) processStat {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return processStat{}
	}
	// Skip the command name, which may contain spaces and parentheses.
	fields := strings.Fields(string(data[strings.LastIndexByte(string(data), ')')+1:]))
	number := func(i int) int {
		n, _ := strconv.Atoi(fields[i])
		return n
	}
	const tick = 10 * time.Millisecond // USER_HZ is 100
	return processStat{
		parent:         number(1),                                   // ppid
		own:            time.Duration(number(11)+number(12)) * tick, // utime and stime
		exitedChildren: time.Duration(number(13)+number(14)) * tick, // cutime and cstime
	}
}
