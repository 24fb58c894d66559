import static java.util.stream.Collectors.joining;

import java.io.File;
import java.lang.annotation.Retention;
import java.lang.annotation.Target;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Executable;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.RecordComponent;
import java.lang.reflect.Type;
import java.lang.reflect.TypeVariable;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Function;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.context.annotation.Bean;
import org.springframework.core.annotation.AliasFor;

/**
 * {@code JavaApi CLASS_DIRECTORIES SUBJECT...} prints one line for each fact that programs rely on.
 * A subject is a package or the word {@code settings}.
 */
final class JavaApi {
  private static final Set<String> METHODS_OF_OBJECT = Set.of("equals", "hashCode", "toString");

  private final Set<String> facts = new TreeSet<>();

  public static void main(String[] arguments) throws ClassNotFoundException {
    var api = new JavaApi();
    for (var subject : List.of(arguments).subList(1, arguments.length)) {
      if (subject.equals("settings")) {
        tenure.Service.settingNames().forEach(name -> api.facts.add("setting " + name));
      } else {
        classes(arguments[0], subject).forEach(api::describe);
      }
    }
    api.facts.forEach(System.out::println);
  }

  /** The top-level classes of a package, which are not initialized. */
  private static List<Class<?>> classes(String directories, String packageName)
      throws ClassNotFoundException {
    var classes = new ArrayList<Class<?>>();
    for (var directory : directories.split(File.pathSeparator)) {
      var files = new File(directory, packageName.replace('.', '/')).list();
      for (var file : files == null ? new String[0] : files) {
        if (file.matches("\\w+\\.class")) {
          var name = packageName + "." + file.replace(".class", "");
          classes.add(Class.forName(name, false, ClassLoader.getSystemClassLoader()));
        }
      }
    }
    return classes;
  }

  private void describe(Class<?> type) {
    if (!isVisible(type.getModifiers())) {
      return;
    }

    var name = type.getName();
    facts.add(name);
    facts.add(
        name
            + " is "
            + access(type.getModifiers())
            + kind(type)
            + variables(type.getTypeParameters()));
    if (!Modifier.isFinal(type.getModifiers()) && !type.isSealed() && !type.isAnnotation()) {
      facts.add(name + " can be extended");
    }

    if (type.isAnnotation()) {
      describeAnnotation(type);
    } else if (type.isAnnotationPresent(ConfigurationProperties.class)) {
      // Only Spring constructs it, so it may gain properties.
      describeProperties(type);
      describeMembers(name, type);
    } else {
      describeConstruction(type);
      describeMembers(name, type);
    }

    if (type.isAnnotationPresent(AutoConfiguration.class)) {
      describeAutoConfiguration(type);
    }
    Arrays.stream(type.getDeclaredClasses()).forEach(this::describe);
  }

  private void describeConstruction(Class<?> type) {
    var name = type.getName();
    for (var constructor : type.getDeclaredConstructors()) {
      if (isVisible(constructor.getModifiers())) {
        facts.add(name + " has " + signature(constructor, "new"));
      }
    }

    // A record pattern names every component.
    if (type.isRecord()) {
      facts.add(
          name + " consists of " + list(type.getRecordComponents(), RecordComponent::getName));
    }

    for (var method : type.getMethods()) {
      if (Modifier.isAbstract(method.getModifiers())) {
        var parameters = list(method.getParameterTypes(), Class::getTypeName);
        facts.add(name + " requires " + method.getName() + "(" + parameters + ")");
      }
    }
  }

  /** Describes what the class {@code name} has from {@code source}, and from its ancestors. */
  private void describeMembers(String name, Class<?> source) {
    for (var field : source.getDeclaredFields()) {
      if (isVisible(field.getModifiers())) {
        var type = field.getGenericType().getTypeName();
        facts.add(
            name
                + " has "
                + Modifier.toString(field.getModifiers())
                + " "
                + type
                + " "
                + field.getName());
      }
    }

    for (var method : source.getDeclaredMethods()) {
      if (isVisible(method.getModifiers())
          && !method.isSynthetic()
          && !METHODS_OF_OBJECT.contains(method.getName())) {
        describeMethod(name, method);
      }
    }

    var parents = new ArrayList<>(List.of(source.getGenericInterfaces()));
    if (source.getSuperclass() != null && source.getSuperclass() != Object.class) {
      parents.add(source.getGenericSuperclass());
    }
    for (var parent : parents) {
      var raw =
          (Class<?>) (parent instanceof ParameterizedType generic ? generic.getRawType() : parent);
      if (isVisible(raw.getModifiers())) {
        facts.add(name + " extends " + parent.getTypeName());
      }
      if (raw.getName().startsWith("tenure.")) {
        describeMembers(name, raw);
      }
    }
  }

  private void describeMethod(String name, Method method) {
    var signature =
        signature(method, method.getGenericReturnType().getTypeName() + " " + method.getName());
    facts.add(name + " has " + signature);

    var modifiers = method.getModifiers();
    var isFinal = Modifier.isFinal(modifiers | method.getDeclaringClass().getModifiers());
    if (!isFinal && !Modifier.isStatic(modifiers)) {
      facts.add(name + " lets subtypes override " + signature);
    }
  }

  private void describeAnnotation(Class<?> type) {
    var name = type.getName();
    facts.add(name + " is retained in " + type.getAnnotation(Retention.class).value());
    for (var target : type.getAnnotation(Target.class).value()) {
      facts.add(name + " applies to " + target);
    }

    for (var attribute : type.getDeclaredMethods()) {
      var qualified = name + "." + attribute.getName();
      facts.add(qualified + " is " + attribute.getGenericReturnType().getTypeName());

      var value = attribute.getDefaultValue();
      if (value == null) {
        facts.add(name + " requires " + attribute.getName());
      } else {
        facts.add(qualified + " defaults to " + literal(value));
      }

      var alias = attribute.getAnnotation(AliasFor.class);
      if (alias != null) {
        facts.add(qualified + " is an alias of " + alias.value() + alias.attribute());
      }
    }
  }

  private void describeProperties(Class<?> type) {
    var prefix = type.getAnnotation(ConfigurationProperties.class).prefix();
    for (var parameter : type.getDeclaredConstructors()[0].getParameters()) {
      var words = parameter.getName().replaceAll("([A-Z])", "-$1").toLowerCase(Locale.ROOT);
      var property = "property " + prefix + "." + words;
      facts.add(property + " is " + parameter.getParameterizedType().getTypeName());

      var value = parameter.getAnnotation(DefaultValue.class);
      if (value != null) {
        facts.add(property + " defaults to " + literal(value.value()));
      }
    }
  }

  /** Describes the beans that an application can inject, and the properties that remove beans. */
  private void describeAutoConfiguration(Class<?> type) {
    var parts = new ArrayList<AnnotatedElement>(List.of(type.getDeclaredClasses()));
    for (var method : type.getDeclaredMethods()) {
      parts.add(method);
      if (method.isAnnotationPresent(Bean.class)
          && isVisible(method.getReturnType().getModifiers())
          && !method.getReturnType().getName().contains(".internal.")) {
        facts.add("bean " + method.getName() + " is " + method.getReturnType().getName());
      }
    }

    for (var part : parts) {
      var condition = part.getAnnotation(ConditionalOnProperty.class);
      for (var name : condition == null ? new String[0] : condition.name()) {
        facts.add(
            "property " + name + " is a switch that defaults to " + condition.matchIfMissing());
      }
    }
  }

  /** Omits the modifiers that callers do not notice, such as {@code synchronized}. */
  private static String signature(Executable member, String name) {
    var parameters = list(member.getGenericParameterTypes(), Type::getTypeName);
    var thrown = list(member.getGenericExceptionTypes(), Type::getTypeName);
    return access(member.getModifiers())
        + name
        + variables(member.getTypeParameters())
        + "("
        + (member.isVarArgs() ? parameters.replaceAll("\\[]$", "...") : parameters)
        + ")"
        + (thrown.isEmpty() ? "" : " throws " + thrown);
  }

  private static String access(int modifiers) {
    return Modifier.toString(modifiers & (Modifier.PUBLIC | Modifier.PROTECTED | Modifier.STATIC))
        + " ";
  }

  private static String kind(Class<?> type) {
    if (type.isAnnotation()) {
      return "@interface";
    }
    if (type.isInterface()) {
      return "interface";
    }
    return Modifier.isAbstract(type.getModifiers()) && !type.isEnum() ? "abstract class" : "class";
  }

  private static String variables(TypeVariable<?>[] variables) {
    return variables.length == 0 ? "" : "<" + list(variables, JavaApi::variable) + ">";
  }

  private static String variable(TypeVariable<?> variable) {
    var bounds = list(variable.getBounds(), Type::getTypeName);
    return variable.getName() + (bounds.equals("java.lang.Object") ? "" : " extends " + bounds);
  }

  private static String literal(Object value) {
    if (value instanceof Object[] values) {
      return "{" + list(values, JavaApi::literal) + "}";
    }
    return value instanceof String ? "\"" + value + "\"" : value.toString();
  }

  private static <T> String list(T[] items, Function<T, String> name) {
    return Arrays.stream(items).map(name).collect(joining(", "));
  }

  private static boolean isVisible(int modifiers) {
    return Modifier.isPublic(modifiers) || Modifier.isProtected(modifiers);
  }
}
