package tenure.spring;

import java.util.List;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;
import org.springframework.kafka.support.KafkaUtils;
import tenure.Message;
import tenure.Service;
import tenure.Topic;

/** Calls a listener and its {@code before} step for a service. */
record ListenerCalls(
    String name,
    String group,
    BeanMethod listener,
    @Nullable BeanMethod step,
    Rejections rejections,
    Tracing tracing) {

  void add(Service service, Topic<Decoded> topic, boolean takesBatches) {
    var before = step;
    if (before == null) {
      add(service, topic, takesBatches, message -> new Input(message, message.value(), null));
      return;
    }

    var prepared = topic.before(message -> prepare(before, message));
    add(
        service,
        prepared,
        takesBatches,
        message ->
            new Input(message, message.value().value(), message.value().result().beforeResult()));
  }

  private <T> void add(
      Service service, Topic<T> topic, boolean takesBatches, Function<Message<T>, Input> input) {
    if (takesBatches) {
      service.onBatch(topic, (messages, tx) -> handle(messages.stream().map(input).toList()));
    } else {
      // Records that shared a transaction would share its persistence context and its events.
      service.on(
          topic.shareTransactions(false), (message, tx) -> handle(List.of(input.apply(message))));
    }
  }

  private Input prepare(BeanMethod before, Message<Decoded> message) throws Exception {
    var inputs = List.of(new Input(message, message.value(), null));
    KafkaUtils.setConsumerGroupId(group);
    try {
      var result = tracing.receive(name + " before", group, inputs, () -> before.invoke(inputs));
      return new Input(message, message.value(), result);
    } catch (Exception error) {
      throw rejections.decide(error);
    } finally {
      KafkaUtils.clearConsumerGroupId();
    }
  }

  private void handle(List<Input> inputs) throws Exception {
    var transaction = FencedTransaction.required();
    OtherConnections.enter(name);
    KafkaUtils.setConsumerGroupId(group);
    try {
      tracing.receive(
          name,
          group,
          inputs,
          () -> {
            listener.invoke(inputs);
            transaction.flush();
            return null;
          });
    } catch (Exception error) {
      // A refusal is never the record's fault, even if the listener rejects the record for it.
      transaction.checkRefusal();
      throw rejections.decide(error);
    } finally {
      KafkaUtils.clearConsumerGroupId();
    }
  }
}
