package connectconfig

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// object is a JSON object or a YAML mapping.
type object = map[string]any

// asObject returns value if it is an object, or nil.
func asObject(value any) object {
	o, _ := value.(object)
	return o
}

// member returns the value at path, or nil.
func member(value any, path ...string) any {
	for _, name := range path {
		value = asObject(value)[name]
	}
	return value
}

// textAt returns the scalar at path, or "".
func textAt(value any, path ...string) string {
	switch value := member(value, path...).(type) {
	case nil, object, []any:
		return ""
	default:
		return fmt.Sprint(value)
	}
}

// readDocument searches a decoded JSON or YAML document for configurations. The simplest is a request to Kafka Connect:
//
//	{"name": "orders", "config": {"connector.class": "…", "database.port": 5432}}
//
// readObject lists the others, such as Strimzi resources, Compose services and Kubernetes containers.
func (r *reader) readDocument(document any) error {
	if nestsDeeper(document, maxNesting) {
		return errNesting
	}
	if services, ok := member(document, "services").(object); ok {
		r.interpolateCompose(services)
	}
	return r.search(document, "", "")
}

// interpolateCompose replaces Compose's variables with sentinels in all strings under value. Objects and lists are
// changed in place.
func (r *reader) interpolateCompose(value any) any {
	switch value := value.(type) {
	case string:
		return r.interpolate(value, composeSyntax)
	case object:
		for name, v := range value {
			value[name] = r.interpolateCompose(v)
		}
	case []any:
		for i, v := range value {
			value[i] = r.interpolateCompose(v)
		}
	}
	return value
}

// search finds configurations at any depth, which covers lists of resources, the responses of Connect's REST API and
// ConfigMaps. key is the key under which value is stored, and name is the name of the object that has this key:
// "config" and "orders" in readDocument's example.
func (r *reader) search(value any, key, name string) error {
	switch value := value.(type) {
	case string:
		if r.embeds(value) { // the string is a file of its own, such as JSON in a ConfigMap
			if err := r.read(value, detect(value)); err != nil {
				return fmt.Errorf("in the text of %s: %w", key, err)
			}
		}
	case []any:
		for _, element := range value {
			if err := r.search(element, key, ""); err != nil {
				return err
			}
		}
	case object:
		done, err := r.readObject(value, key, name)
		if done || err != nil {
			return err
		}
		ownName := cmp.Or(textAt(value, "name"), textAt(value, "metadata", "name"))
		for _, memberKey := range slices.Sorted(maps.Keys(value)) {
			if err := r.search(value[memberKey], memberKey, ownName); err != nil {
				return err
			}
		}
	}
	return nil
}

// readObject adds o to the reader if it is a configuration. key and name are as for search. done is false if the
// members of o must still be searched.
func (r *reader) readObject(o object, key, name string) (done bool, err error) {
	spec := o["spec"]
	resource := textAt(o, "metadata", "name")
	if problem := r.kindProblem(o); problem != "" {
		r.wrongKind = problem
		return true, nil
	}

	switch kind := textAt(o, "kind"); {
	case kind == "KafkaConnector":
		options, err := flatten(member(spec, "config"))
		options["connector.class"] = cmp.Or(textAt(spec, "class"), options["connector.class"])
		if tasks := textAt(spec, "tasksMax"); tasks != "" {
			options["tasks.max"] = tasks
		}
		delete(options, "name") // Strimzi names the connector after the resource
		r.addConnector(resource, options)
		return true, err
	case kind == "KafkaConnect":
		return true, r.addStrimziWorker(resource, spec)
	case kind == "DebeziumServer":
		r.hint = "a DebeziumServer resource is not read; pass the ConfigMap that the operator creates from it"
		return true, nil
	case kind == "ConfigMap":
		r.addContainer(container{name: resource, env: r.environment(o["data"])})
	case member(o, "debezium", "sink") != nil: // Debezium Server's application.yaml
		properties := object{}
		joinKeys(properties, "debezium", o["debezium"])
		options, err := flatten(properties)
		r.addServer("", options)
		return true, err
	case o["connector.class"] != nil:
		options, err := flatten(o)
		r.addConnector(name, options)
		return true, err
	case o["environment"] != nil: // a Compose service
		r.addContainer(container{
			name:       key,
			image:      textAt(o, "image"),
			env:        r.environment(o["environment"]),
			incomplete: o["env_file"] != nil || o["extends"] != nil,
		})
	case o["env"] != nil: // a Kubernetes container
		r.addContainer(container{
			name:       textAt(o, "name"),
			image:      textAt(o, "image"),
			env:        r.environment(o["env"]),
			incomplete: o["envFrom"] != nil,
		})
	}
	return false, nil
}

// kindProblem describes a Strimzi resource that would be read if its kind were spelled correctly, or returns "".
func (r *reader) kindProblem(o object) string {
	want, field := "KafkaConnector", "class"
	if r.wantWorker {
		want, field = "KafkaConnect", "bootstrapServers"
	}

	kind := textAt(o, "kind")
	api := textAt(o, "apiVersion")
	isStrimzi := api == "" || strings.Contains(api, "strimzi")
	if !isStrimzi || member(o, "spec", field) == nil || kind == want {
		return ""
	}
	return fmt.Sprintf("a resource has spec.%s, but its kind is %.60q; write kind: %s", field, kind, want)
}

// joinKeys adds the leaves of value to flat, under their paths: {sink: {type: kafka}} under the path "debezium" becomes
// debezium.sink.type. As in Quarkus, the key ~ stands for the path itself.
func joinKeys(flat object, path string, value any) {
	o, ok := value.(object)
	if !ok {
		flat[strings.TrimSuffix(path, ".~")] = value
		return
	}
	for key, v := range o {
		joinKeys(flat, path+"."+key, v)
	}
}

// flatten returns the members of an object as options. Lists are joined with commas. Even with an error the map is not
// nil, and has the options up to the invalid one.
func flatten(value any) (map[string]string, error) {
	options := map[string]string{}
	o := asObject(value)
	for _, option := range slices.Sorted(maps.Keys(o)) {
		if o[option] == nil {
			continue
		}
		list, ok := o[option].([]any)
		if !ok {
			list = []any{o[option]}
		}
		texts := make([]string, len(list))
		for i, element := range list {
			switch element.(type) {
			case object, map[any]any, []any:
				return options, fmt.Errorf("%q is not a string, a number or a boolean", option)
			}
			texts[i] = textAt(element)
		}
		options[option] = strings.Join(texts, ",")
	}
	return options, nil
}

// environment returns a container's variables, from a mapping or from a list of NAME=VALUE strings or of objects with a
// name and a value. A value that is not in the file becomes ${NAME}.
func (r *reader) environment(value any) map[string]string {
	env := map[string]string{}
	set := func(name, value string, inFile bool) {
		env[name] = value
		if !inFile {
			env[name] = r.sentinelFor("${" + name + "}")
		}
	}
	switch value := value.(type) {
	case object:
		for name, v := range value {
			set(name, textAt(v), v != nil)
		}
	case []any:
		for _, entry := range value {
			if assignment, ok := entry.(string); ok {
				name, text, hasValue := strings.Cut(assignment, "=")
				set(name, text, hasValue)
			} else {
				text := kubernetesVariable.ReplaceAllStringFunc(textAt(entry, "value"), r.sentinelFor)
				set(textAt(entry, "name"), text, member(entry, "valueFrom") == nil)
			}
		}
	}
	return env
}
