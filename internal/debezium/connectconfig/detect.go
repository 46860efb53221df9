package connectconfig

import (
	"bytes"
	"errors"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
)

// decodeText returns file as UTF-8 with LF line ends and no byte order mark.
func decodeText(file []byte) (string, error) {
	var err error
	switch {
	case bytes.HasPrefix(file, []byte{0xff, 0xfe}), bytes.HasPrefix(file, []byte{0xfe, 0xff}): // as Windows PowerShell redirects output
		file, err = unicode.UTF16(unicode.LittleEndian, unicode.ExpectBOM).NewDecoder().Bytes(file)
	case !utf8.Valid(file): // the encoding of Java properties
		file, err = charmap.ISO8859_1.NewDecoder().Bytes(file)
	}
	if err != nil || bytes.IndexByte(file, 0) >= 0 || bytes.ContainsRune(file, markStart) {
		return "", errors.New("the file is not text; save it as UTF-8")
	}
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.TrimPrefix(string(file), "\ufeff")), nil
}

// codeFence matches a file that is one Markdown code block.
var codeFence = regexp.MustCompile("^(\\s*)```\\w*(\n[^`]*)```\\s*$")

type form struct {
	name string
	read func(*reader, string) error
}

var (
	startsAsJSON   = regexp.MustCompile(`^(?:\s|//.*\n|#.*\n|/\*(?s:.*?)\*/)*(?:\{\s*(?:[^{\s]|$)|\[\s*[{\]/])`)
	startsAsYAML   = regexp.MustCompile(`^(?:\s|#.*\n|\{\{.*\n)*(?:---|- |[\w.-]+:[ \t]*(?:[&#].*)?\n|(?:apiVersion|kind|version):\s)`)
	startsWithKey  = regexp.MustCompile(`^(?:\s|#.*\n)*[\w.-]+:\s`) // YAML, or properties with colons
	hasYAMLBlock   = regexp.MustCompile(`(?m)^[\w-]+:[ \t]*(?:[&#].*)?\n(?:\s*#.*\n)*\s*[ -]`)
	hasCommand     = regexp.MustCompile(`(?m)^[ \t]*(?:\$ |sudo )?(?:curl|wget|http|export|set|cat|echo|printf|docker|podman|kubectl|exec)(?:\.exe)?[ \t]+[^=:\s]|\$\(curl\s`)
	hasHTTPRequest = regexp.MustCompile(`(?m)^(?:POST|PUT)[ \t]+(\S+).*$`)
	hasKSQL        = regexp.MustCompile(`(?im)^\s*CREATE\s+(?:SOURCE|SINK)\s+CONNECTOR\s`)
)

// continuedProperty matches a property over several lines, which may start with a command's name, such as SQL's set.
var continuedProperty = regexp.MustCompile(`(?m)^[ \t]*[\w%-]+\.[\w.-]+[ \t]*[=:](?:.*\\[ \t]*\n)+.*`)

// detect returns the form of text. File names say too little, and stdin has none.
func detect(text string) form {
	shell := form{"shell script", (*reader).readShell}
	switch {
	case strings.HasPrefix(strings.TrimSpace(text), "#!"):
		return shell
	case startsAsJSON.MatchString(text):
		return form{"JSON", (*reader).readJSON}
	case startsAsYAML.MatchString(text), startsWithKey.MatchString(text) && hasYAMLBlock.MatchString(text):
		return form{"YAML", (*reader).readYAML}
	case hasHTTPRequest.MatchString(text):
		return form{"HTTP request", (*reader).readHTTP}
	case hasCommand.MatchString(continuedProperty.ReplaceAllString(text, "")):
		return shell
	case hasKSQL.MatchString(text):
		return form{"ksqlDB", (*reader).readKSQL}
	}
	return form{"properties", (*reader).readProperties}
}

var (
	connectorClass = regexp.MustCompile(`connector\.class\\?["']?\s*[:=]|DEBEZIUM_SOURCE_CONNECTOR_CLASS=|kind:\s*KafkaConnector`)
	workerOption   = regexp.MustCompile(`(?m)^\s*(?:key\.converter\s*=|kind:\s*KafkaConnect\s)`)
)

// embeds reports whether text, a string in a script or a document, holds a configuration.
func (r *reader) embeds(text string) bool {
	sign := connectorClass
	if r.wantWorker {
		sign = workerOption
	}
	// A single KEY=VALUE is one setting of many, or a message.
	return sign.MatchString(text) && (strings.Contains(strings.TrimSpace(text), "\n") || detect(text).name != "properties")
}

// lineAt returns the number of the line that holds the byte at offset.
func lineAt(text string, offset int) int {
	return 1 + strings.Count(text[:min(offset, len(text))], "\n")
}
