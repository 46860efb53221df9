package connectconfig

import (
	"net/url"
	"regexp"
	"strings"
)

var (
	// httpBody matches a JSON body up to a separator, a response handler, another request or the end of the text.
	httpBody  = regexp.MustCompile(`(?ms)^\s*\{\s*["/].*?(?:^(?:###|>|GET |DELETE )|\z)`)
	configURL = regexp.MustCompile(`/connectors/([^/\s]+)/config/?$`)
)

// readHTTP reads a request file of an editor's HTTP client:
//
//	PUT http://connect:8083/connectors/orders/config
//	Content-Type: application/json
//
//	{"connector.class": "…"}
//	###
func (r *reader) readHTTP(text string) error {
	requests := hasHTTPRequest.FindAllStringSubmatchIndex(text, -1)
	for i, request := range requests { // request[0:2] bounds the request line, and request[2:4] its URL
		address := text[request[2]:request[3]]
		// The headers and the body are between this request line and the next.
		start := request[1]
		end := len(text)
		if i+1 < len(requests) {
			end = requests[i+1][0]
		}

		at := httpBody.FindStringIndex(text[start:end])
		if at == nil {
			continue
		}
		body := text[start+at[0] : start+at[1]]
		body = body[:strings.LastIndexByte(body, '}')+1]
		if !r.embeds(body) { // the request is not about a configuration
			continue
		}

		if len(r.connectors) > maxConfigs {
			return errConfigs
		}
		first := len(r.connectors)
		line := lineAt(text, start+at[0])
		body = r.protectTemplates(body) // a template action, {{…}}, would not parse as JSON
		if err := r.readJSON(atLine(line, body)); err != nil {
			return err
		}
		r.nameConnectors(first, nameInURL(address))
	}
	return nil
}

// nameInURL returns NAME from the URL of PUT /connectors/NAME/config, or "".
func nameInURL(address string) string {
	m := configURL.FindStringSubmatch(address)
	if m == nil {
		return ""
	}
	if name, err := url.PathUnescape(m[1]); err == nil {
		return name
	}
	return m[1]
}
